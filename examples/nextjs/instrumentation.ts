export async function register() {
  if (process.env.NEXT_RUNTIME === 'nodejs') {
    const { getNode } = await import('./lib/tsunagi')
    const { leaveOnSignal } = await import('./lib/shutdown')
    // Next.js would keep running without a node.
    const node = await getNode().catch((error) => {
      console.error(error)
      process.exit(1)
    })
    if (process.env.NODE_ENV === 'production') leaveOnSignal(node)
  }
}
