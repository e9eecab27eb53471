export default defineNitroPlugin((nitro) => {
  if (import.meta.prerender) return

  // Nitro does not await plugins, and would keep running without a node.
  const started = getNode().catch((error) => {
    console.error(error)
    process.exit(1)
  })
  nitro.hooks.hook('close', async () => {
    const node = await started
    await node.leave()
  })
})
