import type { Logger } from '../base/logger.ts'

const WARNING =
  'the process exited before leave() had finished, so running work and in-memory data may be lost. ' +
  'Await leave() before process.exit(), and check for other signal handlers that exit: Next.js needs NEXT_MANUAL_SIG_HANDLE=true'

/** One listener serves all nodes, because Node.js warns about more than ten. */
const unfinished = new Map<Promise<void>, Logger>()

function onExit(): void {
  for (const logger of unfinished.values()) logger.warn({}, WARNING)
}

/** Settles like `leaving`, and warns if the process exits first. */
export function warnOfEarlyExit(leaving: Promise<void>, logger: Logger): Promise<void> {
  // A buffering logger flushes in its own `exit` listener, so this one must run first.
  if (unfinished.size === 0) process.prependListener('exit', onExit)
  unfinished.set(leaving, logger)

  return leaving.finally(() => {
    unfinished.delete(leaving)
    if (unfinished.size === 0) process.off('exit', onExit)
  })
}
