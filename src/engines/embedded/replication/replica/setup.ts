import { isDeepStrictEqual } from 'node:util'

/** The options that must be the same on all nodes of a store. `Hello.setup` carries them as `[members, loader]`. */
interface Setup {
  readonly members: readonly string[] | undefined
  readonly loader: readonly string[] | undefined
}

/** Parses `Hello.setup`. An option that is invalid counts as not set. */
export function readSetup(setup: string): Setup {
  const toNames = (value: unknown): string[] | undefined => (Array.isArray(value) ? value.map(String) : undefined)
  try {
    const [members, loader] = JSON.parse(setup) as unknown[]
    return { members: toNames(members), loader: toNames(loader) }
  } catch {
    return { members: undefined, loader: undefined }
  }
}

/** Explains which option keeps a peer from joining the store, and how to fix it. */
export function explainSetupConflict(peerSetup: string, ownSetup: string): string {
  const [peer, own] = [readSetup(peerSetup), readSetup(ownSetup)]
  const option = isDeepStrictEqual(peer.loader, own.loader) ? 'members' : 'loader'
  const describe = ({ [option]: names }: Setup): string =>
    names === undefined ? `does not set \`${option}\`` : `sets \`${option}\` to ${names.join(', ')}`
  const where = option === 'loader' ? 'every node, including the loader itself' : 'every node'
  return `it ${describe(peer)}, and this node ${describe(own)}. Set the same \`${option}\` on ${where}`
}
