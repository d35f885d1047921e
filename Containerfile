# The static programs, with the paths, users, ports and command of etcd's image. It needs no base image:
#
#   cargo xtask dist image
#   podman build --file Containerfile --tag quorate target/dist
FROM scratch
ARG TARGETARCH
# /tmp, /var/etcd, the users, root certificates and time zones; see dist/src/image.rs.
ADD image/root.tar /
COPY linux-${TARGETARCH}/ /usr/local/bin/
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
ENV SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt
USER 0
WORKDIR /var/lib/etcd
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]
