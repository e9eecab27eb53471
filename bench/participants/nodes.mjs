import { join } from 'node:path'
import { pathToFileURL } from 'node:url'

/** The four pairings of Erlang and Tsunagi nodes. @typedef {import('./participant.mjs').Participant} Participant */

export const today = new URL('../../dist/index.mjs', import.meta.url).href
/** The entry point of the released build. */
export const released = join(process.env.TSUNAGI_RELEASED_DIR ?? '/var/cache/tsunagi-released', 'dist/index.js')

/** @param {import('../harness/stage.mjs').Stage} stage @param {string} [rows] see `typed-rows.mjs` */
async function tsunagiNode(stage, entry = today, rows) {
  const endpoint = stage.node('tsunagi')
  if (rows !== undefined) await endpoint.ask('typedRows', entry, rows)
  const name = stage.nodeName('ts')
  const { address } = await endpoint.ask('listen', entry, name, stage.cookie, await stage.epmd())
  return { endpoint, address }
}

/** @param {import('../harness/stage.mjs').Stage} stage */
const releasedNode = (stage) => tsunagiNode(stage, pathToFileURL(released).href)

/** @param {import('../harness/stage.mjs').Stage} stage */
async function erlangNode(stage) {
  const endpoint = await stage.erlang(stage.nodeName('erl'))
  const { address } = await endpoint.ask('listen')
  return { endpoint, address }
}

/**
 * @param {typeof tsunagiNode} from
 * @param {typeof tsunagiNode} to
 * @returns {Participant['open']}
 */
function pair(from, to) {
  return async (stage) => {
    const receiver = await to(stage)
    const sender = await from(stage)
    await sender.endpoint.ask('connect', receiver.address)
    return { sender: sender.endpoint, receiver: receiver.endpoint }
  }
}

/**
 * Connects two nodes of one build.
 *
 * @param {import('../harness/stage.mjs').Stage} stage
 * @param {'today' | 'released'} build
 * @param {'ecto' | 'instances'} [rows] the types in their rows
 */
export function openBuild(stage, build, rows) {
  const start = () => tsunagiNode(stage, build === 'today' ? today : pathToFileURL(released).href, rows)
  return pair(start, start)(stage)
}

/** @param {import('../harness/stage.mjs').Stage} stage */
async function secureTsunagiNode(stage) {
  const endpoint = stage.node('tsunagi')
  const name = stage.nodeName('ts')
  const { address } = await endpoint.ask('listen', today, name, stage.cookie, await stage.epmd(), stage.certificates())
  return { endpoint, address }
}

/** @param {import('../harness/stage.mjs').Stage} stage */
async function encryptedNode(stage) {
  const endpoint = stage.node('tsunagi')
  await endpoint.ask('encrypt')
  const { address } = await endpoint.ask('listen', today, stage.nodeName('ts'), stage.cookie, await stage.epmd())
  return { endpoint, address }
}

/** @param {import('../harness/stage.mjs').Stage} stage */
async function secureErlangNode(stage) {
  const flags = ['-proto_dist', 'inet_tls', '-ssl_dist_optfile', `${stage.certificates()}/dist.conf`]
  const endpoint = await stage.erlang(stage.nodeName('erl'), 'bench_node', flags)
  const { address } = await endpoint.ask('listen')
  return { endpoint, address }
}

/** @type {Participant} */
export const tsunagi = { name: 'tsunagi', title: 'Tsunagi → Tsunagi', needs: [], open: pair(tsunagiNode, tsunagiNode) }

/** The link that two machines get by default. @type {Participant} */
export const tsunagiEncrypted = {
  name: 'tsunagi-encrypted',
  title: 'Tsunagi → Tsunagi, encrypted',
  needs: [],
  open: pair(encryptedNode, encryptedNode),
}

/** @type {Participant} */
export const tsunagiReleased = {
  name: 'tsunagi-released',
  title: 'the same, released',
  needs: [released],
  open: pair(releasedNode, releasedNode),
}

/** @type {Participant} */
export const tsunagiErlang = {
  name: 'tsunagi-erlang',
  title: 'Tsunagi → Erlang',
  needs: ['erl', 'erlc', 'epmd'],
  open: pair(tsunagiNode, erlangNode),
}

/** @type {Participant} */
export const erlangTsunagi = {
  name: 'erlang-tsunagi',
  title: 'Erlang → Tsunagi',
  needs: ['erl', 'erlc', 'epmd'],
  open: pair(erlangNode, tsunagiNode),
}

/** @type {Participant} */
export const erlang = {
  name: 'erlang',
  title: 'Erlang → Erlang',
  needs: ['erl', 'erlc', 'epmd'],
  open: pair(erlangNode, erlangNode),
}

/** @type {Participant} */
export const erlangEncrypted = {
  name: 'erlang-tls',
  title: 'Erlang → Erlang, TLS',
  needs: ['erl', 'erlc', 'epmd', 'openssl'],
  open: pair(secureErlangNode, secureErlangNode),
}

/** The same over TLS. @type {readonly Participant[]} */
export const secureNodes = [
  {
    name: 'tsunagi-tls',
    title: 'Tsunagi → Tsunagi, TLS',
    needs: ['openssl'],
    open: pair(secureTsunagiNode, secureTsunagiNode),
  },
  {
    name: 'tsunagi-erlang-tls',
    title: 'Tsunagi → Erlang, TLS',
    needs: ['erl', 'erlc', 'epmd', 'openssl'],
    open: pair(secureTsunagiNode, secureErlangNode),
  },
  {
    name: 'erlang-tsunagi-tls',
    title: 'Erlang → Tsunagi, TLS',
    needs: ['erl', 'erlc', 'epmd', 'openssl'],
    open: pair(secureErlangNode, secureTsunagiNode),
  },
  erlangEncrypted,
]
