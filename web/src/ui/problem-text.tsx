import type { Problem } from '../../../src/observe/schema/view.ts'
import { useSection } from '../feed/use-feed.ts'
import { linkify, nodeLinkTargets } from './linked.tsx'
import { problemHref } from './problem-link.ts'

/** A problem's description and reason, with links to the nodes, stores and processes that it names. */
export function ProblemText({ problem }: { readonly problem: Problem }) {
  const all = useSection('nodes')?.nodes ?? []
  const { count, item, kind, links, nodes, what } = problem
  const places = nodeLinkTargets([...nodes, ...links.flatMap(({ from, to }) => [from, to])])
  if (item !== null) places.set(item, problemHref(problem))

  const isList = kind === 'split' || count > 1
  return (
    <>
      {linkify(what, places)}
      {problem.reason !== null && (
        <>: {isList ? linkify(problem.reason, nodeLinkTargets(all.map(({ name }) => name))) : problem.reason}</>
      )}
    </>
  )
}
