// libpq's password file. Source: "The Password File" in the documentation of libpq.
import { readFile, stat } from 'node:fs/promises'
import type { PasswordFunction } from '../../base/password.ts'
import { decodeFile } from '../../base/text-file.ts'

/** The host, port, database and user of a connection, which select a line. */
type Login = readonly string[]

/** A password file, as it was when a client was set up. */
export class Passfile {
  /** As in libpq, a file that the group or others can access is ignored. */
  readonly isExposed: boolean
  readonly #path: string
  /** The fields of each line: those of a {@link Login}, and the password. */
  readonly #lines: readonly (readonly string[])[]
  readonly #errorCode: string | undefined

  private constructor(path: string, lines: string[][] | undefined, errorCode?: string) {
    this.isExposed = lines === undefined
    this.#path = path
    this.#lines = lines ?? []
    this.#errorCode = errorCode
  }

  /** Never rejects: a file that cannot be read has no passwords. */
  static async read(path: string): Promise<Passfile> {
    try {
      const isExposed = process.platform !== 'win32' && ((await stat(path)).mode & 0o077) !== 0
      return new Passfile(path, isExposed ? undefined : parseLines(await readFile(path)))
    } catch (error) {
      return new Passfile(path, [], (error as NodeJS.ErrnoException).code)
    }
  }

  /** The likely reason why the file has no password for a login. It omits the path, which may be a misplaced password. */
  get problem(): string {
    if (this.isExposed)
      return 'The passfile is ignored, because the group or others can access it: set its mode to 0600'
    if (this.#errorCode !== undefined) return `The passfile cannot be read: ${this.#errorCode}`
    return 'The passfile has no matching line of the form host:port:database:user:password'
  }

  /**
   * Returns a function that reads the file again, or undefined if the file has no password for this login. While the file
   * is missing or half written, the function returns the last password that it found.
   */
  follow(login: Login): PasswordFunction | undefined {
    const first = this.#find(login)
    if (!first) return undefined
    let last = first
    return async () => {
      last = (await Passfile.read(this.#path)).#find(login) || last
      return last
    }
  }

  #find(login: Login): string | undefined {
    return this.#lines.find((fields) => login.every((text, i) => fields[i] === '*' || fields[i] === text))?.[4]
  }
}

function parseLines(bytes: Buffer): string[][] {
  let text: string
  try {
    text = decodeFile(bytes)
  } catch {
    // A comment or another user's line may have any encoding.
    text = bytes.toString()
  }
  const lines = text.split(/\r?\n/).filter((line) => !line.startsWith('#'))
  // A backslash escapes a colon or a backslash.
  return lines.map((line) => (line.match(/(?:\\.|[^\\:])+/g) ?? []).map((field) => field.replace(/\\(.)/g, '$1')))
}
