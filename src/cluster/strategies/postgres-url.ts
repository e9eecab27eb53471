// libpq's URL syntax. The parser of the `postgres` package differs where it matters: `?host=` drops the URL's port, `+`
// means a space, and `#` ends the URL. Source: `conninfo_uri_parse_options` in libpq's `fe-connect.c`.
//
//     SCHEME://[USER[:PASSWORD]@][HOST[:PORT][,...]][/DBNAME][?NAME=VALUE[&...]]

import { isIPv6 } from 'node:net'
import { TsunagiError } from '../../base/errors.ts'

/** For these, an empty parameter selects libpq's default, and overrides the rest of the URL and the environment. */
const RESETTABLE = ['host', 'hostaddr', 'port', 'dbname', 'user', 'password', 'passfile', 'options']

/**
 * Returns a URL's settings by their libpq names. A parameter replaces only the part of the same name, so hosts and ports
 * are separate lists.
 *
 * @throws TsunagiError `ERR_DISCOVERY`
 */
export function parseUrl(url: string): Map<string, string> {
  const parts = /^\w+:\/\/(?:([^/?]*)@)?([^/?]*)(?:\/([^?]*))?(?:\?(.*))?$/s.exec(url) ?? []
  const [login = '', authority = '', dbname = '', query = ''] = parts.slice(1)
  const [user = '', password = ''] = login.split(/:(.*)/s)
  const servers = authority.split(',').map(splitHostAndPort)
  const [host, port] = [servers.map(([host]) => host).join(), servers.map(([, port]) => port).join()]
  const written = Object.entries({ user, password, host, port, dbname }).filter(([, text]) => text !== '')
  const settings = new Map(written.map(([name, text]) => [name, decode(text)]))

  for (const parameter of query.split('&').filter(Boolean)) {
    const [name = '', value] = parameter.split(/=(.*)/s, 2).map(decode)
    if (value === undefined) throw invalidConnection(`a parameter has no "=". ${ENCODING_ADVICE}`)
    // The server would take this for the startup message's own field, and so open another database than `dbname`.
    if (name === 'database') throw invalidConnection('?database= is not supported: write ?dbname=, or use the path')
    if (value !== '' || RESETTABLE.includes(name)) settings.set(name === 'ssl' ? 'sslmode' : name, value)
  }
  return settings
}

const ENCODING_ADVICE = 'Special characters in passwords must be percent-encoded'

/** Either part can be empty. @throws TsunagiError `ERR_DISCOVERY` */
export function splitHostAndPort(server: string): [host: string, port: string] {
  const [, bracketed, plain, port = ''] = /^(?:\[(.*)\]|([^:[\]]*))(?::(\d*))?$/.exec(server) ?? []
  const host = bracketed ?? plain ?? (isIPv6(server) ? server : undefined)
  if (host === undefined || (bracketed !== undefined && !isIPv6(decode(bracketed)))) {
    throw invalidConnection(`a host or its port is invalid. ${ENCODING_ADVICE}`)
  }
  return [host, port]
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    throw invalidConnection('it contains a "%" without a percent-encoded character')
  }
}

/** @param what must not quote a value, which could contain a password */
export function invalidConnection(what: string): TsunagiError {
  return new TsunagiError('ERR_DISCOVERY', `invalid PostgreSQL connection: ${what}`)
}
