// The Kubernetes scenarios of test/scenarios/run.mjs. Each applies a manifest of examples/deploy, unchanged, and restarts it under load.
const deployment = { manifest: 'kubernetes.yaml', resource: 'deployment/tsunagi', scalesTo: [1, 5, 1] }
const statefulSet = { manifest: 'statefulset.yaml', resource: 'statefulset/tsunagi' }

/**
 * Pods run test/scenarios/app.mjs with its sessions, jobs and service, or the example's own program if `isExample`. The example has
 * almost no data, so its rollout is fast enough to replace every pod while CoreDNS still has the old addresses.
 */
export const rollouts = {
  'kubernetes/deployment': deployment,
  'kubernetes/deployment+dns-cache': { ...deployment, hasDnsCache: true },
  'kubernetes/deployment+example': { ...deployment, hasDnsCache: true, isExample: true },
  'kubernetes/statefulset': statefulSet,
  'kubernetes/statefulset+dns-cache': { ...statefulSet, hasDnsCache: true },
  'kubernetes/statefulset+example': { ...statefulSet, hasDnsCache: true, isExample: true },
}
