import { render } from 'preact'
import { App } from './app.tsx'
import { applyTheme } from './shell/theme.ts'
import { escapeAllText } from './ui/escapes.ts'

// The server redirects only a request that logs in with its token.
const address = new URL(location.href)
if (address.searchParams.has('token')) {
  address.searchParams.delete('token')
  history.replaceState(history.state, '', address)
}

applyTheme()
escapeAllText()
const page = document.getElementById('page')
if (page !== null) render(<App />, page)
