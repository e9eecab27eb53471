import type { Cause } from '../../base/condition-kinds.ts'
import type { Finding } from './finding.ts'

/**
 * Calls start to fail before an outage is detected. A problem that began longer than this before it has another cause.
 */
const DETECTION_MS = 30_000

interface CauseRule {
  /** Whether this instance of the cause can explain a finding that is declared as one of its symptoms. */
  applies(cause: Finding, symptom: Finding): boolean
  /** Replaces a symptom's advice, which would otherwise blame the application's code or ask for a longer timeout. */
  advice?(cause: Finding): string | undefined
}

const RULES: Readonly<Record<Cause, CauseRule>> = {
  'store-outage': {
    applies: (cause, { since = 0 }) => since >= (cause.since ?? since) - DETECTION_MS,
    advice: () => 'A store cannot accept writes, which may be the cause. Fix that problem first.',
  },
  'actor-overload': {
    applies: ({ about = [] }, symptom) => about.some((name) => symptom.about?.includes(name)),
    advice: ({ advice }) => advice,
  },
  // An absent node can explain any symptom. What it would provide is unknown, and the times cannot be compared, because
  // an earlier instance may have stopped long before this absence was noticed.
  'absent-node': { applies: () => true },
}

/** Whether one finding may be the cause of another. A symptom stays listed, because that is never certain. */
export function explains(finding: Finding, symptom: Finding): boolean {
  const { cause } = finding
  return cause !== undefined && symptom.symptomOf?.includes(cause) === true && RULES[cause].applies(finding, symptom)
}

/** Points the advice of each symptom at its cause. */
export function withCauseAdvice(findings: readonly Finding[]): Finding[] {
  const causes = findings.filter(({ cause }) => cause !== undefined)
  return findings.map((symptom) => {
    for (const [name, rule] of Object.entries(RULES)) {
      const cause = causes.find((it) => it.cause === name && explains(it, symptom))
      const advice = cause && rule.advice?.(cause)
      if (advice !== undefined) return { ...symptom, advice }
    }
    return symptom
  })
}
