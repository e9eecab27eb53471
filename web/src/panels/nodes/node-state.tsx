import type { NodeView } from '../../../../src/observe/schema/view.ts'
import { useSection } from '../../feed/use-feed.ts'
import { labelProblems, type ProblemLabel, stateText } from '../../topology/condition.ts'
import { Badge, type Tone } from '../../ui/badge.tsx'

const TONES: Readonly<Record<NodeView['state'], Tone>> = {
  self: 'indigo',
  connected: 'good',
  remote: 'plain',
  connecting: 'warn',
  barred: 'plain',
  down: 'plain',
}

/** Shows the node's problem if it has one, and otherwise its state. */
export function NodeState({ node }: { readonly node: NodeView }) {
  const problems = useSection('overview')?.verdict.problems ?? []
  const sign = labelProblems(problems).get(node.name)
  return (
    <Badge tone={pickTone(node, sign)} title={node.answer.reason ?? undefined}>
      {stateText(node, sign)}
    </Badge>
  )
}

function pickTone({ answer, left, state }: NodeView, sign: ProblemLabel | undefined): Tone {
  if (sign !== undefined) return sign.level === 'alarm' ? 'bad' : 'warn'
  if (left) return 'plain'
  return answer.state === 'late' ? 'warn' : TONES[state]
}
