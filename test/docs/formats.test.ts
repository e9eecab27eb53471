import { readFileSync } from 'node:fs'
import { expect, it, vi } from 'vitest'
import { packMessage } from '../../src/engines/embedded/pack-message.ts'
import { Packer } from '../../src/engines/embedded/packer.ts'
import { messages } from '../engines/embedded/vectors.ts'

const page = readFileSync(new URL('../../docs/internals/formats.md', import.meta.url), 'utf8')

/** The types of the fields of each kind of message, as the page lists them. */
function documented(): Map<string, string[]> {
  const [, block = ''] = /## Messages between stores.*?```text\n(.*?)```/s.exec(page) ?? []
  const lines = block
    .replace(/\n {20,}/g, '  ')
    .trimEnd()
    .split('\n')
  return new Map(
    lines.map((line, i) => {
      const [, number, kind = '', fields = ''] = /^ ?(\d+) ([\w-]+) *(.*)$/.exec(line) ?? []
      expect(Number(number)).toBe(i)
      return [kind, Array.from(fields.matchAll(/\w+: (\S+)/g), ([, type]) => type as string)]
    }),
  )
}

const PRIMITIVES = [
  'u8',
  'flag',
  'integer',
  'optional',
  'float',
  'text',
  'key',
  'name',
  'bytes',
  'version',
  'term',
] as const
const METHODS = [...PRIMITIVES, 'epoch', 'list', 'maybe', 'part'] as const

/** The types of a message's top-level fields, as they are encoded. */
function written(pack: () => void): string[] {
  const types: string[] = []
  let outer: Packer | undefined
  let depth = 0
  const spies = METHODS.map((method) => {
    const write = Packer.prototype[method] as (...args: unknown[]) => unknown
    return vi.spyOn(Packer.prototype, method).mockImplementation(function (this: Packer, ...args: unknown[]) {
      outer ??= this
      if (this === outer && depth === 0) types.push(method)
      if (this === outer) depth++
      const value = write.apply(this, args)
      if (this === outer) depth--
      return value as never
    })
  })
  pack()
  for (const spy of spies) spy.mockRestore()
  return types.slice(1)
}

function methodOf(type: string): string {
  if (type.endsWith('?')) return 'maybe'
  if (type.startsWith('[')) return 'list'
  return PRIMITIVES.includes(type as 'u8') ? type : 'part'
}

it('docs/internals/formats.md has the fields of each message between stores', () => {
  const kinds = documented()
  expect([...kinds.keys()]).toEqual([...new Set(messages.map(([, , { kind }]) => kind))])
  for (const [title, , message] of messages) {
    const types = written(() => packMessage(message)).map((type) =>
      type === 'epoch' ? 'integer' : type === 'view' ? 'bytes' : type,
    )
    const expected = (kinds.get(message.kind) as string[]).map((type) => methodOf(type.replace(',', '')))
    // The last field of an append is present only if a flag is set.
    if (message.kind === 'append' && message.commitIfStored === undefined) expected.pop()
    expect(types, title).toEqual(expected)
  }
})

it('the examples of docs/internals/formats.md are test vectors', () => {
  const examples = Array.from(page.matchAll(/`([0-9a-f]{20,})`/g), ([, hex]) => hex)
  expect(examples.length).toBeGreaterThan(0)
  expect(messages.map(([, hex]) => hex)).toEqual(expect.arrayContaining(examples))
})
