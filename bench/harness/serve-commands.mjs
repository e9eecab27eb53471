import { createInterface } from 'node:readline'

// About 40 MB of live objects, as an application has. A global keeps them alive.
if (process.env.BENCH_HEAP !== undefined) {
  Object.assign(globalThis, { benchHeap: Array.from({ length: 360_000 }, (_, i) => ({ i, list: [i] })) })
}

/**
 * The child's side of `Endpoint`: runs commands sequentially, and replies to each with one line. Every endpoint also has the
 * command `cpu`.
 *
 * @param {Record<string, (...words: string[]) => unknown>} commands each returns, or resolves to, the reply
 */
export async function serveCommands(commands) {
  commands.cpu ??= () => process.cpuUsage()
  for await (const line of createInterface({ input: process.stdin })) {
    const [name = '', ...words] = line.split(' ')
    const command = commands[name]
    let answer
    try {
      if (command === undefined) throw new Error(`does not know the command "${name}"`)
      answer = (await command(...words)) ?? {}
    } catch (error) {
      answer = { error: error instanceof Error ? (error.stack ?? error.message) : String(error) }
    }
    process.stdout.write(`= ${JSON.stringify(answer)}\n`)
  }
  process.exit(0)
}
