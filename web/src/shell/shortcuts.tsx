import { useEffect, useRef, useState } from 'preact/hooks'
import { panelHref } from '../route/route.ts'
import { PANELS } from './panels.ts'
import { toggleTheme } from './theme.ts'
import { togglePause } from './tools.tsx'

const STORAGE_KEY = 'tsunagi.shortcuts'

function loadEnabled(): boolean {
  try {
    return localStorage.getItem(STORAGE_KEY) !== 'off'
  } catch {
    return true
  }
}

function isTyping(target: EventTarget | null): boolean {
  return target instanceof HTMLElement && (target.isContentEditable || /^(INPUT|TEXTAREA|SELECT)$/.test(target.tagName))
}

interface ShortcutsProps {
  readonly open: boolean
  readonly onOpen: () => void
  readonly onClose: () => void
}

/**
 * Keyboard shortcuts and the dialog that lists them. They can be turned off, because speech input can trigger single
 * keys.
 */
export function Shortcuts({ open, onOpen, onClose }: ShortcutsProps) {
  const [on, setOn] = useState(loadEnabled)
  const dialog = useRef<HTMLDialogElement>(null)

  useEffect(() => {
    if (open && dialog.current?.open === false) dialog.current.showModal()
    if (!open && dialog.current?.open === true) dialog.current.close()
  }, [open])

  useEffect(() => {
    if (!on) return undefined
    const onKeyDown = (event: KeyboardEvent) => {
      if (event.ctrlKey || event.metaKey || event.altKey || isTyping(event.target)) return
      if (dialog.current?.open === true) return
      if (handleKey(event.key, onOpen)) event.preventDefault()
    }
    addEventListener('keydown', onKeyDown)
    return () => removeEventListener('keydown', onKeyDown)
  }, [on, onOpen])

  const change = (next: boolean) => {
    setOn(next)
    try {
      localStorage.setItem(STORAGE_KEY, next ? 'on' : 'off')
    } catch {
      // Without storage, the setting lasts until the page is closed.
    }
  }

  return (
    <dialog ref={dialog} aria-labelledby="shortcuts-title" onClose={onClose}>
      <h2 id="shortcuts-title">Keyboard shortcuts</h2>
      <dl class="keys">
        {PANELS.map(({ id, title }, index) => (
          <Keys key={id} keys={[panelKey(index)]} meaning={title} />
        ))}
        <Keys keys={['/']} meaning="Filter the current panel" />
        <Keys keys={['p']} meaning="Pause or resume" />
        <Keys keys={['t']} meaning="Switch between light and dark" />
        <Keys keys={['?']} meaning="Show this list" />
      </dl>
      <p class="check">
        <input
          id="shortcuts-on"
          type="checkbox"
          checked={on}
          onChange={(event) => change(event.currentTarget.checked)}
        />
        <label for="shortcuts-on">Use single-key shortcuts</label>
      </p>
      <p>
        <button type="button" class="button" onClick={onClose}>
          Close
        </button>
      </p>
    </dialog>
  )
}

function Keys({ keys, meaning }: { readonly keys: readonly string[]; readonly meaning: string }) {
  return (
    <>
      <dt>
        {keys.map((key) => (
          <kbd key={key}>{key}</kbd>
        ))}
      </dt>
      <dd>{meaning}</dd>
    </>
  )
}

function panelKey(index: number): string {
  return String(index + 1)
}

/** Handles a key. Returns whether it is a shortcut. */
function handleKey(key: string, onHelp: () => void): boolean {
  const panel = PANELS.find((_, index) => panelKey(index) === key)
  if (panel !== undefined) location.hash = panelHref(panel.id)
  else if (key === '/') document.querySelector<HTMLElement>('main input[type="search"]')?.focus()
  else if (key === 'p') togglePause()
  else if (key === 't') toggleTheme()
  else if (key === '?') onHelp()
  else return false
  return true
}
