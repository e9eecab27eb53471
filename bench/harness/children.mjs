// Lets a benchmark run copies of its own script, and call functions in them.
import { fork } from 'node:child_process'
import { once } from 'node:events'

/** Starts a script with `--child SETUP`. It exits with this process. @param {string} url @param {object} setup */
export async function startChild(url, setup) {
  const execArgv = [...process.execArgv, '--expose-gc']
  const child = fork(new URL(url), ['--child', JSON.stringify(setup)], { execArgv })
  child.on('exit', (code) => process.exit(code || 1))
  await once(child, 'message')
  /** @param {string} command @param {number} [amount] @returns {Promise<number>} */
  const ask = async (command, amount) => {
    child.send([command, amount])
    return (await once(child, 'message'))[0]
  }
  const stop = async () => {
    child.removeAllListeners('exit').disconnect()
    await once(child, 'exit')
  }
  return Object.assign(ask, { stop })
}

/** The child's side of {@link startChild}. @param {Record<string, (amount: number) => unknown>} commands */
export function answerParent(commands) {
  process.on('disconnect', () => process.exit())
  process.on('message', async (/** @type {[string, number]} */ [command, amount]) => {
    process.send?.((await commands[command]?.(amount)) ?? 0)
  })
  process.send?.('ready')
}
