/**
 * @typedef {import('../harness/endpoint.mjs').Endpoint} Endpoint
 * @typedef {import('../harness/stage.mjs').Stage} Stage
 *
 * @typedef {object} Pair two processes that can reach each other
 * @property {Endpoint} sender
 * @property {Endpoint} receiver
 *
 * @typedef {object} Participant
 * @property {string} name for `--only`
 * @property {string} title for tables
 * @property {readonly string[]} needs programs on the path, and files by their absolute path
 * @property {(stage: Stage) => Promise<Pair>} open
 * @property {number} [largest] bytes of its largest message
 */

/**
 * Starts the receiver, and connects the sender to the address that the receiver returns.
 *
 * @param {Pair} pair
 * @param {readonly (string | number)[]} [listen] words of the receiver's `listen`
 * @returns {Promise<Pair>}
 */
export async function join({ sender, receiver }, listen = []) {
  const { address } = await receiver.ask('listen', ...listen)
  await sender.ask('connect', address)
  return { sender, receiver }
}
