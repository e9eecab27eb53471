import { execFile, execFileSync } from 'node:child_process'
import { mkdirSync, renameSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { type Block, top } from './pages.ts'

const compiler = join(top, 'node_modules/typescript/bin/tsc')

/** One line of a generated program, and its location in the docs. */
interface Line {
  readonly text: string
  readonly from: string
  /** Whether the line is JavaScript, whose parameters have no type annotations. */
  readonly untyped?: boolean
}

/**
 * Errors that JavaScript cannot avoid: implicit `any` types, values of type `unknown`, a missing `override`, and BullMQ's
 * refusal of the undefined fields that its own job schedulers have.
 */
const UNTYPED = /^TS70(05|06|31|34):|^TS4114:|'unknown'|^TS2379:.*RepeatOptions/

/**
 * Joins a page's blocks into one program, in reading order. Each block sees the names declared above it, and may shadow
 * them. Imports apply to the whole page.
 */
export function programOf(blocks: readonly Block[]): Line[] {
  const imports = new Map<string, Line>()
  const outer: Line[] = []
  const inner: Line[] = []
  let depth = 0
  for (const block of blocks) {
    const body: Line[] = []
    const from = (line: number) => `${block.page}:${block.line + line}`
    const untyped = isUntyped(block)
    const lines = block.text.split('\n')
    for (let at = 0; at < lines.length; at++) {
      const statement = importAt(lines, at)
      if (statement === undefined) {
        // A nested block cannot export, so drop `export` and turn a default export into an expression.
        const text = (lines[at] as string).replace(/^export (?!default\b)/, '').replace(/^export default /, 'void ')
        body.push({ text, from: from(at), untyped })
        continue
      }
      for (const [name, text] of statement.names) imports.set(name, { text, from: from(at) })
      at += statement.lines - 1
    }
    // Ambient declarations that precede all other blocks apply to the whole page.
    const globals = block.hidden && (depth === 0 || /^declare /m.test(block.text))
    if (globals) outer.push(...body)
    else {
      inner.push({ text: ';{', from: from(0) }, ...body)
      depth++
    }
  }
  const end = { text: `${'}'.repeat(depth)}\nexport {}`, from: blocks[0]?.page ?? '' }
  return [...imports.values(), ...outer, ...inner, end]
}

const isUntyped = ({ language }: Block): boolean => ['js', 'mjs'].includes(language)

/** Splits the import that starts at a line into one import per name. */
function importAt(lines: readonly string[], at: number): { lines: number; names: Map<string, string> } | undefined {
  if (!/^import\b(?!\()/.test(lines[at] as string)) return undefined
  let text = ''
  for (let end = at; end < lines.length; end++) {
    text += ` ${(lines[end] as string).trim()}`
    const [, type = '', what = '', source] = /^ import (type )?(.*?) ?(?:from )?'([^']+)'/.exec(text) ?? []
    if (source === undefined) continue
    const names = new Map<string, string>()
    const [, list] = /\{(.*)\}/.exec(what) ?? []
    const others = what.replace(/,?\s*\{.*\}/, '')
    if (others !== '' || list === undefined) {
      names.set(others === '' ? source : others, `import ${type}${others}${others === '' ? '' : ' from '}'${source}'`)
    }
    for (const name of list?.split(',').map((it) => it.trim()) ?? []) {
      if (name === '') continue
      const local = name.replace(/^type /, '').replace(/^.* as /, '')
      names.set(local, `import ${type}{ ${name} } from '${source}'`)
    }
    return { lines: end - at + 1, names }
  }
  return undefined
}

/** TypeScript modules in a folder where the built `tsunagi` package is installed. */
export class Programs {
  readonly #lines = new Map<string, readonly Line[]>()
  readonly folder: string

  constructor(folder: string) {
    this.folder = folder
    mkdirSync(join(folder, 'node_modules/@nats-io'), { recursive: true })
    symlinkSync(top, join(folder, 'node_modules/tsunagi'))
    for (const name of [
      '@types',
      'zod',
      '@opentelemetry',
      '@nats-io/transport-node',
      'hono',
      '@hono',
      'partysocket',
      'pino',
      'keyv',
      'node-cron',
      'bullmq',
      'express',
      'express-rate-limit',
      'express-session',
      'rate-limiter-flexible',
      '@nestjs',
      'rxjs',
      'graphql-subscriptions',
      'socket.io',
      'socket.io-client',
      '@trpc',
      'eventsource',
    ]) {
      symlinkSync(join(top, 'node_modules', name), join(folder, 'node_modules', name))
    }
    writeFileSync(join(folder, 'package.json'), '{ "type": "module" }')

    // The pages must compile under the configuration that a new project gets.
    execFileSync(process.execPath, [compiler, '--init'], { cwd: folder })
    renameSync(join(folder, 'tsconfig.json'), join(folder, 'initial.json'))
    const compilerOptions = {
      // The examples also run on Node.js 20, which has no `using`. The libraries are those of the initial target.
      target: 'es2023',
      lib: ['esnext', 'dom'],
      noImplicitOverride: true,
      // Pages continue after statements that exit the process, so allow unreachable code.
      allowUnreachableCode: true,
      allowUnusedLabels: true,
      experimentalDecorators: true,
      rootDir: '.',
      outDir: 'out',
    }
    writeFileSync(
      join(folder, 'tsconfig.json'),
      JSON.stringify({ extends: './initial.json', compilerOptions, include: ['**/*.mts'] }),
    )
  }

  /** Adds a module, given its name without an extension. */
  add(name: string, lines: readonly Line[]): void {
    const file = `${name}.mts`
    if (this.#lines.has(file)) throw new Error(`there are two of ${file}`)
    this.#lines.set(file, lines)
    mkdirSync(dirname(join(this.folder, file)), { recursive: true })
    writeFileSync(join(this.folder, file), lines.map(({ text }) => text).join('\n'))
  }

  /** Adds a block that is a separate file. */
  addFile(name: string, block: Block): void {
    this.add(
      name,
      block.text.split('\n').map((text, line) => ({
        text,
        from: `${block.page}:${block.line + line}`,
        untyped: isUntyped(block),
      })),
    )
  }

  /** Returns the compiler's diagnostics, by page and line. */
  async errors(): Promise<string[]> {
    const output = await new Promise<string>((resolve) => {
      execFile(
        process.execPath,
        [compiler, '--pretty', 'false'],
        { cwd: this.folder, maxBuffer: 2 ** 24 },
        (_error, text) => resolve(text),
      )
    })
    // Indented lines continue the previous error.
    const errors = output.split(/\n(?! )/).filter((text) => text !== '')
    return errors.flatMap((text) => {
      const [, file = '', number = '', message = ''] = /^(\S+)\((\d+),\d+\): error ([\s\S]*)$/.exec(text) ?? []
      const line = this.#lines.get(file)?.[Number(number) - 1]
      if (line?.untyped === true && UNTYPED.test(message)) return []
      return [line === undefined ? text : `${line.from}: ${message}`]
    })
  }

  /** Returns the path of a compiled module. */
  compiled(name: string): string {
    return join(this.folder, 'out', `${name}.mjs`)
  }
}
