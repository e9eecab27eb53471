# Three nodes that replicate their data, and find each other through a headless Service:
#
#   kubectl create secret generic tsunagi --from-literal=cookie=$(openssl rand -hex 20)
#   kubectl apply -f examples/deploy/kubernetes.yaml
#
# Build the image from the Dockerfile in this directory. For data that outlives the last pod, add TSUNAGI_STORE to the
# environment, as docs/operate/production.md describes, or use statefulset.yaml instead.
apiVersion: v1
kind: Service
metadata:
  name: tsunagi-nodes
spec:
  clusterIP: None
  # A pod must find its peers and copy their data before it can be ready.
  publishNotReadyAddresses: true
  selector:
    app: tsunagi
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tsunagi
spec:
  replicas: 3
  strategy:
    rollingUpdate:
      # An old pod stops only after its replacement is ready.
      maxUnavailable: 0
  selector:
    matchLabels:
      app: tsunagi
  template:
    metadata:
      labels:
        app: tsunagi
    spec:
      # 5 s for preStop, 5 s to drain HTTP, and up to 27 s for node.leave() to hand over its data.
      terminationGracePeriodSeconds: 40
      # Prefers separate machines, so that one failure does not take the quorum.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app: tsunagi
          # Ignores the old pods during a rollout.
          matchLabelKeys: [pod-template-hash]
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
      containers:
        - name: app
          image: registry.example.com/tsunagi-example:1
          env:
            - name: TSUNAGI_PEERS
              value: tsunagi-nodes
            - name: TSUNAGI_COOKIE
              valueFrom:
                secretKeyRef:
                  name: tsunagi
                  key: cookie
            # A fixed port, for the NetworkPolicy below.
            - name: TSUNAGI_PORTS
              value: "4370"
            - name: XDG_STATE_HOME
              value: /data
          ports:
            - name: http
              containerPort: 8080
          readinessProbe:
            httpGet:
              path: /ready
              port: http
            periodSeconds: 2
          # Keeps serving until proxies have stopped routing to this pod. Needs Kubernetes 1.30.
          lifecycle:
            preStop:
              sleep:
                seconds: 5
          livenessProbe:
            httpGet:
              path: /alive
              port: http
            timeoutSeconds: 5
          volumeMounts:
            - name: data
              mountPath: /data
          # Every pod holds all of the data.
          resources:
            requests:
              cpu: 250m
              memory: 512Mi
            limits:
              memory: 512Mi
      volumes:
        # A container's own files are discarded when it restarts, and its vote would be lost with them.
        - name: data
          emptyDir: {}
---
# Evicts one pod at a time while machines are drained, so that the others keep the quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tsunagi
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: tsunagi
---
# EPMD has no authentication, so only these pods may reach the cluster ports.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tsunagi
spec:
  podSelector:
    matchLabels:
      app: tsunagi
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app: tsunagi
      ports:
        - port: 4369
        - port: 4370
    - ports:
        - port: http
