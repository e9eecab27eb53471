import { useEffect, useState } from 'preact/hooks'

interface Notice {
  readonly id: number
  readonly level: 'good' | 'bad'
  readonly text: string
}

/** Success notices disappear after this delay. Errors stay until they are closed. */
const NOTICE_DURATION_MS = 6_000

let notices: readonly Notice[] = []
let lastId = 0
const listeners = new Set<(notices: readonly Notice[]) => void>()

function setNotices(next: readonly Notice[]): void {
  notices = next.slice(-4)
  for (const listener of listeners) listener(notices)
}

function dismiss(id: number): void {
  setNotices(notices.filter((notice) => notice.id !== id))
}

/** Shows the result of an action. */
export function notify(level: Notice['level'], text: string): void {
  const id = ++lastId
  setNotices([...notices, { id, level, text }])
  if (level === 'good') setTimeout(() => dismiss(id), NOTICE_DURATION_MS)
}

export function Notices() {
  const [shown, setShown] = useState(notices)
  useEffect(() => {
    listeners.add(setShown)
    return () => {
      listeners.delete(setShown)
    }
  }, [])

  return (
    <div class="notices" role="status">
      {shown.map(({ id, level, text }) => (
        <p key={id} class="notice" data-level={level}>
          <span class="wrap-anywhere">{text}</span>
          <button type="button" class="button small" onClick={() => dismiss(id)}>
            Close
          </button>
        </p>
      ))}
    </div>
  )
}
