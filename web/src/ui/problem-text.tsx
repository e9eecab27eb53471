import type { Problem } from '../../../src/observe/schema/view.ts'
import { useSection } from '../feed/use-feed.ts'
import { linkify, nodeLinkTargets } from './linked.tsx'
import { problemHref } from './problem-link.ts'

interface ProblemTextProps {
  readonly problem: Problem
  /** Whether to include the reason. Default true. */
  readonly reason?: boolean
}

/** A problem's description and reason, with links to the nodes, stores and processes that it names. */
export function ProblemText({ problem, reason = true }: ProblemTextProps) {
  const all = useSection('nodes')?.nodes ?? []
  const { count, item, kind, links, nodes, what } = problem
  const places = nodeLinkTargets([...nodes, ...links.flatMap(({ from, to }) => [from, to])])
  if (item !== null) places.set(item, problemHref(problem))

  const isList = kind === 'split' || count > 1
  return (
    <>
      {linkify(what, places)}
      {reason && problem.reason !== null && (
        <>: {isList ? linkify(problem.reason, nodeLinkTargets(all.map(({ name }) => name))) : problem.reason}</>
      )}
    </>
  )
}
