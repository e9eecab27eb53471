/** The scripts in which BullMQ runs sandboxed processors, as a child process or a worker thread. */
const SANDBOX_SCRIPT = /[\\/]bullmq[\\/]dist[\\/](cjs|esm)[\\/]classes[\\/]main(-worker)?\.js$/

/**
 * Whether this code runs in a sandboxed processor. BullMQ starts one per concurrent job and kills it without warning,
 * so a sandbox should not hold a replica of the queues.
 */
export function isSandbox(): boolean {
  return SANDBOX_SCRIPT.test(process.argv[1] ?? '')
}
