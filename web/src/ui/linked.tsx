import type { ComponentChildren } from 'preact'
import { panelHref } from '../route/route.ts'
import { shortName } from './format.ts'

/** Maps words to the URLs they should link to. */
export type LinkTargets = Map<string, string>

/** Returns link targets for nodes, keyed by both their full and their short names. */
export function nodeLinkTargets(nodes: readonly string[]): LinkTargets {
  return new Map(
    nodes.flatMap((node) => [node, shortName(node)].map((word) => [word, panelHref('nodes', node)] as const)),
  )
}

/** Turns each known word in a string into a link. */
export function linkify(text: string, places: LinkTargets): ComponentChildren {
  const words = [...places.keys()]
    .sort((a, b) => b.length - a.length)
    .map((word) => word.replace(/[\\^$.*+?()[\]{}|/]/g, '\\$&'))
  if (words.length === 0) return text

  const parts = text.split(new RegExp(`(?<![\\p{L}\\p{N}@._-])(${words.join('|')})(?![\\p{L}\\p{N}@_-])`, 'u'))
  return parts.map((part, index) =>
    index % 2 === 0 ? (
      part
    ) : (
      <a key={index} href={places.get(part) ?? ''}>
        {part}
      </a>
    ),
  )
}
