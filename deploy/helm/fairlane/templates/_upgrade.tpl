{{/*
Fails an upgrade that would stop a ready pod while another is unready. The StatefulSet controller
stops Parallel pods from the highest ordinal down, and does not look at the lower ones. So unready
pods are harmless only if no ready pod comes after them.

The arguments are the root context and the checksum of the new pod template.
*/}}
{{- define "fairlane.checkUpgrade" -}}
{{- $root := first . -}}
{{- $name := include "fairlane.name" $root -}}
{{- $live := lookup "apps/v1" "StatefulSet" $root.Release.Namespace $name -}}
{{- /* The override names a revision, because Helm carries values over to later upgrades. */ -}}
{{- if and $live (ne (int $root.Values.forceRevision) $root.Release.Revision) -}}
  {{- $before := int $live.spec.replicas -}}
  {{- $after := int $root.Values.replicas -}}
  {{- $restarts := ne (last .) (dig "metadata" "annotations" "checksum/pod-template" "" $live) -}}
  {{- if and (or $restarts (lt $after $before)) (lt (int $live.status.readyReplicas) $before) -}}
    {{- $unready := list -}}
    {{- range $ordinal := until $before -}}
      {{- $podName := printf "%s-%d" $name $ordinal -}}
      {{- $pod := lookup "v1" "Pod" $root.Release.Namespace $podName -}}
      {{- $ready := false -}}
      {{- range dig "status" "conditions" list $pod -}}
        {{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) -}}
          {{- $ready = true -}}
        {{- end -}}
      {{- end -}}
      {{- if and $ready $unready -}}
        {{- fail (printf "this upgrade would stop %s while other pods are not ready (%s), which can cost the cluster its majority. Nothing was changed. Retry when all pods are ready. If the upgrade is the repair and you accept an outage, add: --set forceRevision=%d" $podName (join ", " $unready) $root.Release.Revision) -}}
      {{- else if and (not $ready) (lt $ordinal $after) -}}
        {{- $unready = append $unready $podName -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}
