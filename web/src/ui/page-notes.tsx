import type { Page } from '../../../src/observe/schema/observatory.ts'
import { Empty } from './empty.tsx'
import { formatCount } from './format.ts'

interface PageProps {
  readonly page: Page<unknown> | undefined
}

/** Says that a request has failed, or why its answer is incomplete. */
export function PageProblems({ page, error }: PageProps & { readonly error: string | undefined }) {
  return (
    <>
      {error !== undefined && (
        <p class="notice wrap-anywhere" data-level="bad">
          {error}
        </p>
      )}
      {page?.gaps?.map((gap) => (
        <p key={gap} class="notice wrap-anywhere" data-level="warn">
          Incomplete: {gap}
        </p>
      ))}
    </>
  )
}

/** Shown instead of an empty page. It claims that nothing matches only if everything was searched. */
export function NoMatches({ page, title, hint }: PageProps & { readonly title: string; readonly hint?: string }) {
  return <Empty title={page?.gaps?.length ? 'Nothing found in what could be searched' : title}>{hint}</Empty>
}

export function MoreRows({ page }: PageProps) {
  if (page?.more !== true) return null
  const total = page.total === null ? '' : `: ${formatCount(page.total)} in total`
  return <p class="soft">There are more{total}. Filtering and sorting include them.</p>
}
