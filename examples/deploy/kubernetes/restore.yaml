# An empty volume for mprpc-0, and an idle pod in which to restore a backup to it: see "npx mprpc-raft docs deploying".
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  # The StatefulSet finds the claim by this name.
  name: data-mprpc-0
  namespace: mprpc
  labels:
    app: mprpc
# Keep this equal to volumeClaimTemplates in mprpc.yaml.
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 10Gi
---
apiVersion: v1
kind: Pod
metadata:
  name: restore
  namespace: mprpc
spec:
  securityContext:
    runAsNonRoot: true
    runAsUser: 1000
    fsGroup: 1000
  enableServiceLinks: false
  # As PID 1, sleep ignores SIGTERM.
  terminationGracePeriodSeconds: 1
  containers:
    - name: restore
      image: mprpc-raft:0.5.0
      command: [sleep, infinity]
      resources:
        requests: { cpu: "1", memory: 2Gi }
        limits: { memory: 4Gi }
      volumeMounts:
        - name: data
          mountPath: /data
        - name: config
          mountPath: /etc/mprpc/config
          readOnly: true
  volumes:
    - name: data
      persistentVolumeClaim:
        claimName: data-mprpc-0
    - name: config
      configMap:
        name: mprpc
