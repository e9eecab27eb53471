export default defineNitroPlugin(() => {
  if (import.meta.prerender) return

  const { buildId } = useRuntimeConfig().app
  const options = { name: 'nitro-cache', maxBytes: 128 * 1024 * 1024 }
  const mounts = {
    data: getNode().then((node) => node.store().namespace('nitro')),
    // A cached page links to the assets of the build that rendered it.
    cache: getNode().then((node) => node.store(options).namespace(buildId)),
  }
  for (const [base, store] of Object.entries(mounts)) {
    // Plugins are not awaited, but this frees the mount point synchronously.
    useStorage().unmount(base, false)
    useStorage().mount(base, tsunagiDriver(store))
  }
})
