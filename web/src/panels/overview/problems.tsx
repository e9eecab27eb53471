import type { Problem } from '../../../../src/observe/schema/view.ts'
import { useNow } from '../../feed/use-feed.ts'
import { formatTime } from '../../ui/format.ts'
import { BadIcon, WarnIcon } from '../../ui/icons.tsx'
import { ProblemText } from '../../ui/problem-text.tsx'
import { Remedy } from '../../ui/remedy.tsx'

interface ProblemsProps {
  readonly title: string
  readonly problems: readonly Problem[]
}

/** Lists problems, each with its start time, advice and the condition that resolves it. */
export function Problems({ title, problems }: ProblemsProps) {
  const now = useNow()
  if (problems.length === 0) return null

  return (
    <section class="card" aria-labelledby="problems-title">
      <h2 id="problems-title">{title}</h2>
      <ul class="problems">
        {problems.map((problem) => {
          const { id, level, since } = problem
          return (
            <li key={id} class="problem" data-level={level}>
              {level === 'alarm' ? <BadIcon /> : <WarnIcon />}
              <div>
                <p class="wrap-anywhere">
                  <span class="unseen">{level === 'alarm' ? 'Alarm: ' : 'Warning: '}</span>
                  <strong>
                    <ProblemText problem={problem} />
                  </strong>{' '}
                  <span class="soft">
                    since <time dateTime={new Date(since).toISOString()}>{formatTime(since, now)}</time>
                  </span>
                </p>
                <p class="wrap-anywhere">
                  <Remedy problem={problem} />
                </p>
              </div>
            </li>
          )
        })}
      </ul>
    </section>
  )
}
