/** The scripts in which BullMQ runs sandboxed processors, as a child process or a worker thread. */
const SANDBOX_SCRIPT = /[\\/]bullmq[\\/]dist[\\/](cjs|esm)[\\/]classes[\\/]main(-worker)?\.js$/

/**
 * Whether this code runs in a sandboxed processor. BullMQ starts one per concurrent job and kills it without warning,
 * so a sandbox should not hold a replica of the queues.
 */
export function isSandbox(): boolean {
  return SANDBOX_SCRIPT.test(process.argv[1] ?? '')
}

/** Explains an error with which BullMQ's sandbox gave up on a call to the queues. Undefined for any other error. */
export function explainSandboxTimeout(message: string): string | undefined {
  const [, method, limitMs] = /^TimeoutError: (\w+) timed out in \((\d+)ms\)$/.exec(message) ?? []
  if (method === undefined) return undefined
  const cause = `BullMQ's sandbox waits only ${limitMs} ms for ${method}(), and a failover of the queues can take longer`
  return `${cause}. Set \`attempts\`, so that such jobs are retried`
}
