import type { ComponentChildren } from 'preact'
import { useState } from 'preact/hooks'
import type { Action, ActionResult } from '../../../src/observe/schema/observatory.ts'
import { act } from '../feed/requests.ts'
import { useSection } from '../feed/use-feed.ts'
import { notify } from '../shell/notices.tsx'

interface ActionButtonProps {
  /** The actions to run, in order. */
  readonly actions: readonly Action[]
  /** Describes the action without the context of its row, for screen readers: `Disconnect natsu@host`. */
  readonly label: string
  /** A question that the user must confirm first. */
  readonly confirm?: string
  readonly children: ComponentChildren
}

/** Runs actions. Hidden if the server does not allow actions. */
export function ActionButton({ actions, label, confirm, children }: ActionButtonProps) {
  const allowed = useSection('overview')?.actions === true
  const [busy, setBusy] = useState(false)
  if (!allowed) return null

  const run = async () => {
    if (confirm !== undefined && !window.confirm(confirm)) return
    setBusy(true)
    const results: ActionResult[] = []
    for (const action of actions) results.push(await act(action))
    setBusy(false)
    const result = results.find(({ ok }) => !ok) ?? results.at(-1)
    if (result !== undefined) notify(result.ok ? 'good' : 'bad', result.text)
  }

  return (
    <button
      type="button"
      class={confirm === undefined ? 'button small' : 'button small danger'}
      aria-label={label}
      disabled={busy}
      onClick={() => void run()}
    >
      {children}
    </button>
  )
}
