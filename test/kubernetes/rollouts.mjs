// The Kubernetes scenarios of test/days/days.mjs. Each applies a manifest of examples/deploy, unchanged, and restarts it under load.
const deployment = { manifest: 'kubernetes.yaml', resource: 'deployment/tsunagi' }
const statefulSet = { manifest: 'statefulset.yaml', resource: 'statefulset/tsunagi' }

/** Pods run test/days/app.mjs with its sessions, jobs and service, or the example's own program if `isExample`. */
export const rollouts = {
  'kubernetes/deployment': deployment,
  'kubernetes/deployment+dns-cache': { ...deployment, hasDnsCache: true },
  'kubernetes/deployment+example': { ...deployment, isExample: true },
  'kubernetes/statefulset': statefulSet,
  'kubernetes/statefulset+dns-cache': { ...statefulSet, hasDnsCache: true },
  'kubernetes/statefulset+example': { ...statefulSet, isExample: true },
}
