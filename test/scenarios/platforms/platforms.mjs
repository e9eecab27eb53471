// How each platform in docs/operate/deployment.md treats its instances. All run examples/deploy/node.mjs on the default store.
//
//   hasContainers   each instance has its own network and PID namespaces. Otherwise, all are processes on one machine
//   isPidOne        the program is process 1, which ignores a SIGTERM that it does not handle
//   volume          `shared` by all instances, `lasting` for each, or `ephemeral`: it outlives a crash, but not its instance
//   deploy          `surge` starts a new instance first, `recreate` stops the old one first, and `in-place` also keeps its address
export const platforms = {
  // pm2, or several processes under systemd
  processes: { hasContainers: false, volume: 'shared', deploy: 'surge' },
  compose: { hasContainers: true, isPidOne: true, volume: 'shared', deploy: 'recreate' },
  // A Kubernetes Deployment
  pods: { hasContainers: true, isPidOne: true, volume: 'ephemeral', deploy: 'surge' },
  // Fly.io, or one systemd unit on each machine
  machines: { hasContainers: true, volume: 'lasting', deploy: 'in-place' },
}

/** By names such as `platform/pods-3` and `platform/pods-3+no-handler`, whose program does not handle SIGTERM. */
export const platformScenarios = Object.fromEntries(
  Object.entries(platforms).flatMap(([name, platform]) =>
    [1, 2, 3].flatMap((replicas) =>
      [true, false].map((hasHandler) => [
        `platform/${name}-${replicas}${hasHandler ? '' : '+no-handler'}`,
        { ...platform, replicas, hasHandler },
      ]),
    ),
  ),
)
