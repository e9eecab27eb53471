import { PassThrough } from 'node:stream'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { printableWithColors } from '../../src/base/terminal-text.ts'
import { formatLine } from '../../src/cli/log.ts'
import { columns, jsonLine, paintFor } from '../../src/cli/output.ts'

const plain = paintFor(new PassThrough())
const terminal = Object.assign(new PassThrough(), { isTTY: true, getColorDepth: () => 8 })

beforeEach(() => {
  vi.stubEnv('FORCE_COLOR', undefined)
  return () => vi.unstubAllEnvs()
})

it('colors text only for a terminal', () => {
  expect(paintFor(terminal).red('text')).toBe('\u001b[31mtext\u001b[39m')
  expect(plain.red('text')).toBe('text')
})

describe('text from other nodes', () => {
  it('cannot control the terminal from a result, which may contain colors and line breaks', () => {
    const { bold } = paintFor(terminal)
    expect(printableWithColors(`${bold('app')}\n\u001b[2Jx\u001b]0;owned\u0007\u001b[8m`)).toBe(
      `${bold('app')}\n·[2Jx·]0;owned··[8m`,
    )
  })

  it('cannot control the terminal from a table cell, which has no colors or line breaks', () => {
    expect(columns([['a\u001b[31m\nb', 'c']])).toBe('a·[31m·b  c')
  })

  it('cannot control the terminal from JSON, which escapes it', () => {
    const data = { topic: '\u001b\u009b31m\u202e\u2028' }
    expect(jsonLine(data)).toBe(String.raw`{"topic":"\u001b\u009b31m\u202e\u2028"}`)
    expect(JSON.parse(jsonLine(data))).toEqual(data)
  })
})

describe('columns', () => {
  it('are as wide as their widest cells', () => {
    expect(
      columns([
        ['a', 'bb'],
        ['ccc', 'd'],
      ]),
    ).toBe('a    bb\nccc  d')
  })
})

describe('the text log', () => {
  const line = (data: object): string => formatLine(JSON.stringify({ level: 40, time: 0, ...data }), plain).slice(13)

  it('has lines with the time, the level, the message and its fields', () => {
    expect(line({ msg: 'cannot connect', node: 'b@h', retryIn: 1234.5678, list: [1] })).toBe(
      'warn  cannot connect  node=b@h retryIn=1234.57 list=[1]\n',
    )
  })

  it('includes an error message only once', () => {
    expect(line({ msg: 'failed: why', err: { message: 'why' } })).toBe('warn  failed: why\n')
    expect(line({ msg: 'failed', err: { message: 'why' } })).toBe('warn  failed (why)\n')
  })
})
