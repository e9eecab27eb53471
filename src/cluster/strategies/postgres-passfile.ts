// libpq's password file. Source: "The Password File" in the documentation of libpq.
//
// The `postgres` package reads such a file too, but would send the password for `localhost` to any Unix socket.
import { readFile, stat } from 'node:fs/promises'
import { dirname } from 'node:path'
import { errorMessage } from '../../base/errors.ts'
import type { PasswordFunction } from '../../base/password.ts'
import { decodeFile } from '../../base/text-file.ts'

/** Where libpq's builds look for a socket by default. Only there does a socket count as `localhost`. */
const DEFAULT_SOCKET_DIRECTORIES = process.platform === 'linux' ? ['/var/run/postgresql', '/run/postgresql'] : ['/tmp']

/** The values that match each of a line's first fields: the host, the port, the database and the user. */
type Login = readonly (readonly string[])[]

/** What makes a file unusable, in whole or in part. */
interface Fault {
  readonly kind: 'exposed' | 'unreadable' | 'misencoded'
  readonly reason: string
}

/** A password file, as it was when a client was set up. */
export class Passfile {
  readonly #path: string
  /** The fields of each line: those of a {@link Login}, and the password. */
  readonly #lines: readonly (readonly string[])[]
  readonly #fault: Fault | undefined

  private constructor(path: string, text: string, fault?: Fault) {
    this.#path = path
    this.#lines = parseLines(text)
    this.#fault = fault
  }

  /** Never rejects: a file that cannot be read has no passwords. */
  static async read(path: string): Promise<Passfile> {
    let bytes: Buffer
    try {
      if (process.platform !== 'win32' && ((await stat(path)).mode & 0o077) !== 0) {
        const reason = 'is ignored, because the group or others can access it: set its mode to 0600'
        return new Passfile(path, '', { kind: 'exposed', reason })
      }
      bytes = await readFile(path)
    } catch (error) {
      const reason = `cannot be read: ${(error as NodeJS.ErrnoException).code}`
      return new Passfile(path, '', { kind: 'unreadable', reason })
    }

    try {
      return new Passfile(path, decodeFile(bytes))
    } catch (error) {
      // A comment or another user's line may have any encoding, so the intact lines still apply.
      const intact = bytes.toString().replace(/^.*[\0\ufffd].*$/gm, '')
      return new Passfile(path, intact, { kind: 'misencoded', reason: `cannot be read: ${errorMessage(error)}` })
    }
  }

  /** As in libpq, a file that the group or others can access is ignored. */
  get isExposed(): boolean {
    return this.#fault?.kind === 'exposed'
  }

  get isMisencoded(): boolean {
    return this.#fault?.kind === 'misencoded'
  }

  /** The likely reason why the file has no password for a login. It omits the path, which may be a misplaced password. */
  get problem(): string {
    return `The passfile ${this.#fault?.reason ?? 'has no matching line of the form host:port:database:user:password'}`
  }

  /**
   * Returns a function that reads the file again, or undefined if the file has no password for this login. While the file
   * is missing or half written, the function returns the last password that it found.
   */
  follow(
    { host, port, path }: { readonly host: string; readonly port: number; readonly path?: string },
    database: string,
    user: string,
  ): PasswordFunction | undefined {
    const name = path === undefined ? host : dirname(path)
    const hosts = DEFAULT_SOCKET_DIRECTORIES.includes(name) ? [name, 'localhost'] : [name]
    const login = [hosts, [`${port}`], [database], [user]]
    const first = this.#find(login)
    if (!first) return undefined
    let last = first
    return async () => {
      last = (await Passfile.read(this.#path)).#find(login) || last
      return last
    }
  }

  #find(login: Login): string | undefined {
    const matches = (field: string | undefined, values: readonly string[]) => ['*', ...values].includes(field ?? '')
    return this.#lines.find((fields) => login.every((values, i) => matches(fields[i], values)))?.[4]
  }
}

function parseLines(text: string): string[][] {
  const lines = text.split(/\r?\n/).filter((line) => !line.startsWith('#'))
  // A backslash escapes a colon or a backslash.
  return lines.map((line) => (line.match(/(?:\\.|[^\\:])+/g) ?? []).map((field) => field.replace(/\\(.)/g, '$1')))
}
