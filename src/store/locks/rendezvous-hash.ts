/**
 * Picks the node that owns a key by rendezvous hashing (Thaler and Ravishankar, 1998): the node with the highest hash
 * of node and key wins. When a node joins or leaves, only its keys move. Returns undefined if there are no nodes.
 */
export function pickOwner(nodes: Iterable<string>, key: string): string | undefined {
  const keyHash = hash(key)
  let owner: string | undefined
  let highest = -1

  for (const node of nodes) {
    const weight = mix(hash(node) ^ keyHash)
    // Break ties by name, so that the result does not depend on iteration order.
    if (weight < highest || (weight === highest && node > (owner as string))) continue
    highest = weight
    owner = node
  }

  return owner
}

/** FNV-1a over UTF-16 units. */
function hash(text: string): number {
  let hash = 0x811c9dc5
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193)
  return mix(hash)
}

/** MurmurHash3's finalizer: each input bit flips about half of the output bits. */
function mix(value: number): number {
  let mixed = Math.imul(value ^ (value >>> 16), 0x85ebca6b)
  mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35)
  return (mixed ^ (mixed >>> 16)) >>> 0
}
