/** `system` follows the setting of the operating system. */
export type Theme = 'system' | 'light' | 'dark'

const KEY = 'tsunagi.theme'
const dark = matchMedia('(prefers-color-scheme: dark)')

/** Browsers can deny access to storage. */
function stored(): Theme {
  try {
    const value = localStorage.getItem(KEY)
    return value === 'light' || value === 'dark' ? value : 'system'
  } catch {
    return 'system'
  }
}

export function currentTheme(): 'light' | 'dark' {
  const theme = stored()
  return theme === 'system' ? (dark.matches ? 'dark' : 'light') : theme
}

/** Must be called before the first render, to avoid a flash of the wrong theme. */
export function applyTheme(): void {
  const theme = stored()
  if (theme === 'system') delete document.documentElement.dataset.theme
  else document.documentElement.dataset.theme = theme
}

/** Switches between light and dark. If the new theme equals the system's, the page follows the system again. */
export function toggleTheme(): void {
  const next = currentTheme() === 'dark' ? 'light' : 'dark'
  try {
    if ((next === 'dark') === dark.matches) localStorage.removeItem(KEY)
    else localStorage.setItem(KEY, next)
  } catch {
    document.documentElement.dataset.theme = next
    changed()
    return
  }
  applyTheme()
  changed()
}

const listeners = new Set<() => void>()

function changed(): void {
  for (const listener of listeners) listener()
}

dark.addEventListener('change', changed)

/**
 * Calls the listener when the user or the system changes the theme. Charts need this because they don't use CSS colors.
 */
export function followTheme(listener: () => void): () => void {
  listeners.add(listener)
  return () => {
    listeners.delete(listener)
  }
}
