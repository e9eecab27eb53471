import { createHash } from 'node:crypto'

const LOGIN_PAGE_STYLE =
  ':root{color-scheme:light dark;font:16px/1.5 system-ui,sans-serif}body{max-width:26rem;margin:15vh auto;padding:0 1rem}' +
  'label{display:block}input,button{font:inherit;padding:.4rem .6rem;margin:.4rem .4rem .4rem 0}input{width:16rem;max-width:100%}'

// A panel's address is a fragment, such as `#/nodes`, which browsers never send, so only a script can pass it on. Both
// scripts append it to `login`, which redirects to the page, and a redirect keeps the fragment.

/**
 * Also removes a rejected `?token=` from the address bar. Over plain HTTP, browsers do not report that a link came from
 * another site, so a user who is logged in gets this form instead of {@link reloadPage}, and is sent on from here.
 */
const LOGIN_SCRIPT = `
history.replaceState(null, '', location.pathname + location.hash)
document.forms[0].onsubmit = ({ target }) => { target.action = 'login' + location.hash }
if (!isSecureContext) fetch('session').then(({ ok }) => ok && location.replace('login' + location.hash))
`

/** `stop` keeps the browser from reading the refresh, which is the fallback if a proxy's policy blocks this script. */
const RELOAD_SCRIPT = "stop(); location.replace('login' + location.hash)"

/** The login form. Contains no text from the request. */
export function loginPage(hint: 'none' | 'wrong' | 'wait', headers: Readonly<Record<string, string>> = {}): Response {
  const hints = {
    none: '',
    wrong: '<p role="alert">Wrong token.</p>',
    wait: '<p role="alert">Too many wrong tokens. Try again in a minute.</p>',
  }

  const html = `<!doctype html>
<html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<meta name="referrer" content="same-origin"><title>Tsunagi</title><style>${LOGIN_PAGE_STYLE}</style></head>
<body><main><h1>Tsunagi</h1>${hints[hint]}
<form method="post" action="login"><label for="token">Dashboard token</label>
<input id="token" name="token" type="password" autocomplete="current-password" required autofocus><button>Log in</button>
</form></main><script>${LOGIN_SCRIPT}</script></body></html>
`

  return page(hint === 'wait' ? 429 : 401, html, LOGIN_SCRIPT, headers)
}

/**
 * Makes the browser reload the page. After a click on another site's link it omits strict cookies; the second request
 * comes from the dashboard's own page and includes them.
 */
export function reloadPage(): Response {
  const html = `<!doctype html>
<html lang="en"><head><meta charset="utf-8"><title>Tsunagi</title><script>${RELOAD_SCRIPT}</script>
<meta http-equiv="refresh" content="0; url=login"></head>
<body><p><a href="login">Continue to the dashboard</a></p></body></html>
`
  return page(200, html, RELOAD_SCRIPT, {})
}

function page(status: number, html: string, script: string, headers: Readonly<Record<string, string>>): Response {
  const hash = (text: string): string => `'sha256-${createHash('sha256').update(text).digest('base64')}'`
  const sources = `style-src ${hash(LOGIN_PAGE_STYLE)}; script-src ${hash(script)}; connect-src 'self'`
  const policy = `default-src 'none'; ${sources}; base-uri 'none'; form-action 'self'; frame-ancestors 'none'`
  return new Response(html, {
    status,
    headers: {
      'content-type': 'text/html; charset=utf-8',
      'cache-control': 'no-store',
      'content-security-policy': policy,
      // A stricter policy would make browsers send the form without its origin. The form repeats it, for proxies that set one.
      'referrer-policy': 'same-origin',
      ...headers,
    },
  })
}
