const listeners = new Set<() => void>()

function notify(): void {
  for (const listener of listeners) listener()
}

/**
 * Calls `listener` on each uncaught exception, until the returned function is called. It does not keep the process
 * from exiting. All hosts share one subscription, because Node.js warns about more than ten.
 */
export function onUncaughtException(listener: () => void): () => void {
  if (listeners.add(listener).size === 1) process.on('uncaughtExceptionMonitor', notify)
  return () => {
    if (listeners.delete(listener) && listeners.size === 0) process.off('uncaughtExceptionMonitor', notify)
  }
}
