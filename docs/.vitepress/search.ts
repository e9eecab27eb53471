// VitePress sends these functions to the browser as source text, so they cannot refer to anything outside themselves.

/** Drops the filler words of a question, which would otherwise match almost every section. */
function processTerm(term: string): string | null {
  const word = term.toLowerCase()
  return /^(an?|and|are|can|do|does|for|how|i|in|is|it|my|of|on|the|to|what|with)$/.test(word) ? null : word
}

/** Ranks guides first, then project pages. The API reference has hundreds of pages, which would crowd them out. */
function boostDocument(url: string): number {
  if (url.includes('/api/')) return 0.01
  return /\/(internals\/|reference\/changelog)/.test(url) ? 0.3 : 1
}

export const miniSearch = { options: { processTerm }, searchOptions: { boostDocument } }
