{{- $full := include "wampha.fullname" . -}}
{{- $listener := get .Values.listeners (include "wampha.testListener" .) -}}
{{- if $listener -}}
{{- $encrypted := include "wampha.isEncrypted" (dict "root" . "listener" $listener) -}}
{{- $kind := has "websocket" ($listener.protocols | default (list "websocket")) | ternary "ws" "rs" -}}
{{- $scheme := printf "%s%s" $kind (ternary "s" "" (eq $encrypted "true")) -}}
{{- $last := min 1 (sub (int .Values.voters.replicas) 1) -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $full }}-test
  labels: {{- include "wampha.labels" . | nindent 4 }}
    app.kubernetes.io/component: test
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  activeDeadlineSeconds: 180
  serviceAccountName: {{ include "wampha.serviceAccount" . | quote }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with include "wampha.podSecurityContext" . }}
  securityContext: {{- . | nindent 4 }}
  {{- end }}
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.nodeSelector }}
  nodeSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: test
      image: {{ include "wampha.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      command:
        - /opt/wampha/bin/python3
        - -c
        - |
          {{- .Files.Get "files/test.py" | nindent 10 }}
      env:
        - {name: WAMPHA_TEST_FIRST, value: "{{ $scheme }}://{{ $full }}-0.{{ include "wampha.peersDomain" . }}:{{ int $listener.port }}{{ if eq $kind "ws" }}/ws{{ end }}"}
        - {name: WAMPHA_TEST_SECOND, value: "{{ $scheme }}://{{ $full }}-{{ $last }}.{{ include "wampha.peersDomain" . }}:{{ int $listener.port }}{{ if eq $kind "ws" }}/ws{{ end }}"}
        - {name: WAMPHA_TEST_PREFIX, value: {{ .Values.test.prefix | quote }}}
        - {name: WAMPHA_TEST_DNS_WAIT_S, value: "45"}  # DNS caches an address for up to 30 s
        - {name: WAMPHA_REALM, value: {{ .Values.test.realm | quote }}}
        {{- if $encrypted }}
        # The certificate need not name the pods, so the test accepts exactly the one in the Secret.
        - {name: WAMPHA_SERVER_CERT, value: /etc/wampha-server/tls.crt}
        {{- end }}
        {{- with .Values.test.authid }}
        - {name: WAMPHA_AUTHID, value: {{ . | quote }}}
        {{- end }}
        {{- if .Values.test.certificateSecret }}
        - {name: WAMPHA_CERT, value: /etc/wampha-test/tls.crt}
        - {name: WAMPHA_CERT_KEY, value: /etc/wampha-test/tls.key}
        {{- end }}
        {{- include "wampha.secretEnvironment" .Values.test.env | nindent 8 }}
      resources:
        requests: {cpu: 100m, memory: 128Mi}
        limits: {memory: 512Mi}
      {{- with .Values.securityContext }}
      securityContext: {{- toYaml . | nindent 8 }}
      {{- end }}
  {{- if or $encrypted .Values.test.certificateSecret }}
      volumeMounts:
        {{- if $encrypted }}
        - {name: server, mountPath: /etc/wampha-server, readOnly: true}
        {{- end }}
        {{- if .Values.test.certificateSecret }}
        - {name: certificate, mountPath: /etc/wampha-test, readOnly: true}
        {{- end }}
  volumes:
    {{- if $encrypted }}
    - name: server
      secret: {secretName: {{ include "wampha.tlsSecret" . | quote }}, items: [{key: tls.crt, path: tls.crt}]}
    {{- end }}
    {{- if .Values.test.certificateSecret }}
    - name: certificate
      secret: {secretName: {{ .Values.test.certificateSecret | quote }}, defaultMode: {{ include "wampha.secretMode" . }}}
    {{- end }}
  {{- end }}
{{- end }}
