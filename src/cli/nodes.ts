import { errorMessage, TsunagiError } from '../base/errors.ts'
import { isCliNode } from '../base/node-name.ts'
import { atom, isAtom, print, tuple } from '../erlang/term/index.ts'
import { isList } from '../erlang/term/term.ts'
import { internalsOf } from '../node/internals.ts'
import type { LocalNode } from '../node/local-node.ts'
import { BeamClient } from '../observe/model/beam-node.ts'
import { ObserveRequestError, requestReport } from '../observe/model/report-client.ts'
import type { Report } from '../observe/schema/report.ts'
import type { Part } from '../observe/schema/requests.ts'
import { type CliNodeOptions, withCliNode } from './cli-node.ts'
import { columns, report, warn } from './output.ts'

const PRODUCTS = { tsunagi: 'Tsunagi', node: 'Node.js', elixir: 'Elixir', otp: 'OTP' }

type Versions = Readonly<Record<string, string>>
type Peers = Readonly<Record<'visible' | 'hidden', readonly string[]>>

/** Implements `tsunagi nodes`. */
export async function nodes(target: string, options: CliNodeOptions): Promise<void> {
  const { timeout } = options
  const show = async (cliNode: LocalNode, node: string): Promise<void> => {
    const peers = await listPeers(cliNode, node, timeout)
    const ask = async (name: string) => [name, await fetchVersions(cliNode, name, timeout).catch(() => null)] as const
    const versions = Object.fromEntries(await Promise.all([node, ...peers.visible, ...peers.hidden].map(ask)))

    const rows = Object.entries(peers).flatMap(([type, names]) =>
      names.map((name) => [name, type, formatVersions(versions[name])]),
    )
    // Scripts count the lines as peers, so only a terminal gets the target's own row.
    const own = process.stdout.isTTY ? [[node, 'asked', formatVersions(versions[node])]] : []
    const lines = [columns([...own, ...rows]), rows.length === 0 && `${node} is not connected to any other node`]
    report(options, { node, ...peers, versions }, lines.filter(Boolean).join('\n'))
  }
  await withCliNode(target, options, show, { mesh: true })
}

async function fetchVersions(cliNode: LocalNode, node: string, timeout: number): Promise<Versions> {
  const found = await fetchReport(cliNode, node, [], timeout)
  return (found?.node ?? (await new BeamClient(cliNode, node, { timeout }).identify())).versions
}

function formatVersions(versions: Versions | null | undefined): string {
  const known = Object.entries(PRODUCTS).flatMap(([key, name]) => (versions?.[key] ? `${name} ${versions[key]}` : []))
  return known.join(', ') || 'version unknown'
}

/** Returns a node's peers, excluding the CLI node. */
export async function listPeers(cliNode: LocalNode, node: string, timeout: number): Promise<Peers> {
  const ask = async (kind: string): Promise<string[]> => {
    // This is how `rpc:call` used the `rex` process before OTP 23. All nodes support it.
    const request = tuple(atom('call'), atom('erlang'), atom('nodes'), [atom(kind)], atom('user'))
    const answer = await cliNode.call({ name: 'rex', node }, request, { timeout })
    const names = isList(answer) ? answer.map((it) => (isAtom(it) ? it.name : undefined)) : [undefined]
    if (names.every((name) => name !== undefined)) return names.filter((name) => name !== cliNode.name).sort()
    const text = print(answer, { length: 200 })
    throw new TsunagiError('ERR_PROTOCOL', `expected a list of nodes from ${node}, got ${text}`)
  }
  const [visible, hidden] = await Promise.all([ask('visible'), ask('hidden')])
  return { visible, hidden }
}

/** Fetches the reports of a node and its Tsunagi peers, the node's first. Warns about each node that sends none. */
export async function fetchReports(
  cliNode: LocalNode,
  node: string,
  parts: readonly Part[],
  options: CliNodeOptions,
): Promise<Report[]> {
  const { visible, hidden } = await listPeers(cliNode, node, options.timeout)
  const ask = (name: string) =>
    fetchReport(cliNode, name, parts, options.timeout).catch((error: unknown) => {
      warn(options, `${name} is left out: ${errorMessage(error)}`)
    })
  const reports = await Promise.all([node, ...visible, ...hidden].filter((name) => !isCliNode(name)).map(ask))
  return reports.filter((found) => found !== undefined)
}

/** Connects to a node, and fetches its report. Resolves with undefined for a BEAM node. */
export async function fetchReport(cliNode: LocalNode, node: string, parts: readonly Part[], timeout: number) {
  await cliNode.connect(node, { timeout })
  try {
    return await requestReport(cliNode, node, { parts, run: null, revision: 0, watched: false }, { timeout })
  } catch (error) {
    const isAbsent = error instanceof ObserveRequestError && error.state === 'absent'
    if (isAbsent && !internalsOf(cliNode).isOurs(atom(node))) return undefined
    throw error
  }
}
