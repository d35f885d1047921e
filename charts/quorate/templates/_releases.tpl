{{/*
Takes an image of etcd, and whether the cluster has users. Says why its members must not run beside quorate, or nothing if they may.
The oldest safe releases are those of crates/cluster/src/releases.rs, and the chart's tests compare them with that file.
*/}}
{{- define "quorate.whyUnsafe" -}}
{{- $image := first . -}}
{{- $floors := last . | ternary (dict "3.5" 36 "3.6" 11 "3.7" 0) (dict "3.5" 18 "3.6" 0 "3.7" 0) -}}
{{- $tag := $image | splitList "@" | first | base | splitList ":" | rest | join "" | trimPrefix "v" -}}
{{- $release := regexFind `^\d+\.\d+\.\d+` $tag -}}
{{- $minor := regexFind `^\d+\.\d+` $release -}}
{{- if or (not (hasKey $floors $minor)) (regexMatch `^[\d.]+-(alpha|beta|rc)` $tag) -}}
The tag of {{ $image }} names no release of etcd that is known to be safe beside quorate.
{{- else if lt (splitList "." $release | last | atoi) (get $floors $minor) -}}
{{ $image }} has etcd {{ $release }}, and {{ last . | ternary "with" "without" }} authentication only {{ $minor }}.{{ get $floors $minor }} or later is safe beside quorate.
{{- end -}}
{{- end }}
