# Three members with fixed names and disks. Their data outlives the pods:
#
#   kubectl create secret generic tsunagi --from-literal=cookie=$(openssl rand -hex 20)
#   kubectl apply -f examples/deploy/statefulset.yaml
#
# Use this file instead of kubernetes.yaml, whose NetworkPolicy also fits these pods.
apiVersion: v1
kind: Service
metadata:
  name: tsunagi-nodes
spec:
  clusterIP: None
  # Members must find each other to form a quorum before any of them can be ready.
  publishNotReadyAddresses: true
  selector:
    app: tsunagi
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tsunagi
spec:
  serviceName: tsunagi-nodes
  replicas: 3
  # The first pod has no quorum on its own, so the second must start without waiting for it. Updates still go one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: tsunagi
  template:
    metadata:
      labels:
        app: tsunagi
    spec:
      terminationGracePeriodSeconds: 40
      # Prefers separate machines, so that one failure does not take the quorum.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app: tsunagi
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
      containers:
        - name: app
          image: registry.example.com/tsunagi-example:1
          env:
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: DOMAIN
              value: tsunagi-nodes.$(NAMESPACE).svc.cluster.local
            # The fully qualified name is in the pod's /etc/hosts. A shorter one depends on DNS, which may have the old address.
            - name: NODE_NAME
              value: app@$(POD).$(DOMAIN)
            - name: MEMBERS
              value: app@tsunagi-0.$(DOMAIN),app@tsunagi-1.$(DOMAIN),app@tsunagi-2.$(DOMAIN)
            - name: XDG_STATE_HOME
              value: /data
            - name: TSUNAGI_PEERS
              value: tsunagi-nodes
            - name: TSUNAGI_COOKIE
              valueFrom:
                secretKeyRef:
                  name: tsunagi
                  key: cookie
            - name: TSUNAGI_PORTS
              value: "4370"
          ports:
            - name: http
              containerPort: 8080
          # A rollout stops the next member only after this member has rejoined the quorum and caught up.
          readinessProbe:
            httpGet:
              path: /ready?quorum=true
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
          resources:
            requests:
              cpu: 250m
              memory: 512Mi
            limits:
              memory: 512Mi
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            # Four times the data, which cannot exceed the memory limit. Raise both together.
            storage: 2Gi
---
# Keeps the quorum while machines are drained.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tsunagi
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: tsunagi
