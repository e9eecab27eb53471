/** `system` follows the setting of the operating system. */
export type Theme = 'system' | 'light' | 'dark'

const STORAGE_KEY = 'tsunagi.theme'
const dark = matchMedia('(prefers-color-scheme: dark)')

/** Browsers can deny access to storage. */
function loadTheme(): Theme {
  try {
    const value = localStorage.getItem(STORAGE_KEY)
    return value === 'light' || value === 'dark' ? value : 'system'
  } catch {
    return 'system'
  }
}

export function currentTheme(): 'light' | 'dark' {
  const theme = loadTheme()
  return theme === 'system' ? (dark.matches ? 'dark' : 'light') : theme
}

/** Must be called before the first render, to avoid a flash of the wrong theme. */
export function applyTheme(): void {
  const theme = loadTheme()
  if (theme === 'system') delete document.documentElement.dataset.theme
  else document.documentElement.dataset.theme = theme
}

/** Switches between light and dark. If the new theme equals the system's, the page follows the system again. */
export function toggleTheme(): void {
  const next = currentTheme() === 'dark' ? 'light' : 'dark'
  try {
    if ((next === 'dark') === dark.matches) localStorage.removeItem(STORAGE_KEY)
    else localStorage.setItem(STORAGE_KEY, next)
  } catch {
    document.documentElement.dataset.theme = next
    notifyListeners()
    return
  }
  applyTheme()
  notifyListeners()
}

const listeners = new Set<() => void>()

function notifyListeners(): void {
  for (const listener of listeners) listener()
}

dark.addEventListener('change', notifyListeners)

/**
 * Calls the listener when the user or the system changes the theme. Charts need this because they don't use CSS colors.
 */
export function followTheme(listener: () => void): () => void {
  listeners.add(listener)
  return () => {
    listeners.delete(listener)
  }
}
