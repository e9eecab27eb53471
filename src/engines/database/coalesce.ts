/**
 * Serializes runs of a task. Each call gets the outcome of a run that starts no earlier than the call, and all calls
 * made during one run share the next.
 */
export function coalesce(task: () => Promise<void>): () => Promise<void> {
  let running: Promise<void> | undefined
  let next: Promise<void> | undefined

  const start = (): Promise<void> => {
    next = undefined
    running = task().finally(() => {
      running = undefined
    })
    return running
  }

  return () => {
    if (running !== undefined) next ??= running.then(start, start)
    return next ?? start()
  }
}
