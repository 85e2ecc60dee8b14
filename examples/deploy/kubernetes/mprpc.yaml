apiVersion: v1
kind: Service
metadata:
  name: mprpc
  namespace: mprpc
spec:
  clusterIP: None
  # The pods must be able to resolve each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app: mprpc
  ports:
    - name: rpc
      port: 29016
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: mprpc
  namespace: mprpc
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: mprpc
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: mprpc
  namespace: mprpc
spec:
  serviceName: mprpc
  replicas: 3
  # A new cluster bootstraps only once the first three pods are running and connected.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: mprpc
  template:
    metadata:
      labels:
        app: mprpc
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
      # A Service named kv-admin would otherwise set KV_ADMIN_PORT.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app: mprpc
      containers:
        - name: node
          image: mprpc-raft:0.5.0
          command:
            - sh
            - -euc
            - |
              # Use symlinks, so that a running node sees changes to the ConfigMap. revoked.txt need not exist yet.
              mkdir -p /data/certs
              ln -sf /etc/mprpc/config/ca.crt /etc/mprpc/config/revoked.txt /data/certs/
              ln -sf /etc/mprpc/tls.crt /etc/mprpc/tls.key /data/certs/
              domain=mprpc.mprpc.svc.cluster.local
              id=${POD_NAME##*-}
              if [ "$id" -lt 3 ]; then
                set -- -f /etc/mprpc/config/nodes.conf -i "$id"
              else
                first=mprpc-0.$domain:29016,mprpc-1.$domain:29016,mprpc-2.$domain:29016
                set -- --join "$first" --advertise "$POD_NAME.$domain:29016"
              fi
              # Listen on all interfaces, because "kubectl port-forward" dials the pod's loopback.
              case $POD_IP in
                *:*) export KV_ADMIN_HOST=:: && listen=[::] ;;
                *) export KV_ADMIN_HOST=0.0.0.0 && listen=0.0.0.0 ;;
              esac
              exec mprpc-raft server "$@" --listen "$listen:29016" --data-dir /data --certs /data/certs
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
          ports:
            - name: rpc
              containerPort: 29016
            # For probes and Prometheus. For the admin UI, run: kubectl port-forward -n mprpc mprpc-0 30016
            - name: admin
              containerPort: 30016
          # A node opens its ports only after it has joined the cluster, which can take a while.
          startupProbe:
            httpGet: { path: /livez, port: admin, scheme: HTTPS }
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: { path: /livez, port: admin, scheme: HTTPS }
            periodSeconds: 10
            # The probe may have to wait behind a full accept queue.
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: admin, scheme: HTTPS }
            periodSeconds: 5
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 4Gi }
          volumeMounts:
            - name: data
              mountPath: /data
            - name: config
              mountPath: /etc/mprpc/config
              readOnly: true
            # Mount only this pod's files. With its peers' keys, a removed pod could impersonate them to clients.
            - name: secret
              mountPath: /etc/mprpc/tls.crt
              subPathExpr: $(POD_NAME).crt
              readOnly: true
            - name: secret
              mountPath: /etc/mprpc/tls.key
              subPathExpr: $(POD_NAME).key
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: mprpc
        - name: secret
          secret:
            secretName: mprpc
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
