# The members never call Kubernetes. They name an account all the same: after an upgrade from another chart, the StatefulSet would
# keep that chart's account, which Helm deletes.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "quorate.metadata" (list . "etcd" "") | nindent 2 }}
automountServiceAccountToken: false
