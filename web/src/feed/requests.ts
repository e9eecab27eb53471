import type { Action, ActionResult, PageOf, PageQuery } from '../../../src/observe/schema/observatory.ts'

interface ErrorBody {
  readonly error: { readonly code: string; readonly message: string }
}

/** Runs an action. Never rejects: the result contains the error. */
export async function act(action: Action): Promise<ActionResult> {
  try {
    const answer = await fetch('api/actions', {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(action),
    })
    const body = (await answer.json()) as ActionResult | ErrorBody
    return 'error' in body ? { ok: false, text: body.error.message, code: body.error.code } : body
  } catch {
    return { ok: false, text: 'The node that serves this page is not responding.', code: null }
  }
}

/** Requests one page of a list. @throws Error with the server's error message */
export async function page<Q extends PageQuery>(query: Q, signal: AbortSignal): Promise<PageOf<Q>> {
  const words = new URLSearchParams()
  for (const [key, value] of Object.entries(query)) {
    if (value !== undefined && value !== '') words.set(key, String(value))
  }
  const answer = await fetch(`api/page?${words}`, { signal })
  const body = (await answer.json()) as PageOf<Q> | ErrorBody
  if ('error' in body) throw new Error(body.error.message)
  return body
}
