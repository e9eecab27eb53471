/** Explains why a peer with another `loader` option cannot join the store, and how to fix it. */
export function explainLoaderConflict(peer: readonly string[] | undefined, own: readonly string[] | undefined): string {
  const describe = (names: readonly string[] | undefined): string =>
    names === undefined ? 'does not set `loader`' : `sets \`loader\` to ${names.join(', ')}`
  return `it ${describe(peer)}, and this node ${describe(own)}. Set the same \`loader\` on every node, including the loader itself`
}
