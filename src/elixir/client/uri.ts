import type { Term } from '../../erlang/term/term.ts'
import { field, structModule, structTerm } from './terms.ts'
import { defineType, type Type } from './type.ts'

/** The ports that `URI.default_port/1` knows. */
const DEFAULT_PORTS = new Map(
  Object.entries({ ftp: 21, sftp: 22, tftp: 69, http: 80, https: 443, ldap: 389, ws: 80, wss: 443 }),
)

/** RFC 3986, appendix B, with the scheme restricted as in section 3.1. Every string matches. */
const URI_PARTS = /^(?:([a-z][a-z\d+.-]*):)?(?:\/\/([^/?#]*))?([^?#]+)?(?:\?([^#]*))?(?:#(.*))?$/is
const AUTHORITY_PARTS = /^(?:(.*)@)?(?:\[([^\]]*)\]|([^:]*))(?::(\d*))?/s

/** Builds the same struct as `URI.parse/1`. */
function parse(text: string): Term {
  const [, anyCaseScheme, authority = null, path = null, query = null, fragment = null] = URI_PARTS.exec(text) ?? []
  const [, userinfo = null, ipv6, name = null, digits] = (authority !== null && AUTHORITY_PARTS.exec(authority)) || []
  const scheme = anyCaseScheme?.toLowerCase() ?? null
  const port = digits ? Number(digits) : (DEFAULT_PORTS.get(scheme ?? '') ?? null)
  return structTerm('Elixir.URI', { scheme, authority, userinfo, host: ipv6 ?? name, port, path, query, fragment })
}

function format(term: Term): string {
  const part = (name: string, before = '', after = ''): string => {
    const value = field(term, name)
    return value === null || value === undefined ? '' : `${before}${value}${after}`
  }

  const host = part('host').includes(':') ? part('host', '[', ']') : part('host')
  const port = field(term, 'port') === DEFAULT_PORTS.get(part('scheme')) ? '' : part('port', ':')
  const authority = field(term, 'host') === null ? '' : `//${part('userinfo', '', '@')}${host}${port}`
  return part('scheme', '', ':') + authority + part('path') + part('query', '?') + part('fragment', '#')
}

/** `URI.t()`: a string, because a `URL` cannot be relative. A `URL` can be sent too. */
export const uri: Type = defineType<string | URL, Term>({
  expected: 'a string or a URL',
  accepts: (value) => typeof value === 'string' || value instanceof URL,
  matches: (term) => structModule(term) === 'Elixir.URI',
  encode: (value) => parse(String(value)),
  decode: format,
})
