# shellcheck shell=bash
# The real kubectl, except for `kubectl exec POD -- COMMAND...`, which would need a kubelet. That runs the command with the
# network, root and variables of the pod's process, whose id the test keeps in POD.pid.
kubectl() {
    if [[ $1 != exec ]]; then
        command kubectl "$@"
        return
    fi
    local pid variables
    [[ $3 == -- ]] || return
    pid=$(<"$2.pid")
    mapfile -d '' variables <"/proc/$pid/environ"
    env --ignore-environment "${variables[@]}" nsenter --target "$pid" --net --mount --root --wd "${@:4}"
}
