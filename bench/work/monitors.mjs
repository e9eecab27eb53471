import { tsunagi } from '../participants/nodes.mjs'

/** The number of monitors from one process to a remote process. */
export const monitorCount = 100_000

/**
 * Measures the time from cutting the connection until the last monitor's message has been received.
 *
 * @param {import('../harness/stage.mjs').Stage} stage
 * @returns {Promise<Record<string, number>>}
 */
export async function runMonitors(stage) {
  const { sender, receiver } = await tsunagi.open(stage)
  try {
    await sender.ask('monitor', monitorCount)
    const { ms } = await sender.ask('cut')
    return { ms }
  } finally {
    await Promise.all([sender.close(), receiver.close()])
  }
}
