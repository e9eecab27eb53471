import { expect, it } from 'vitest'
import { decodeErlangFile, decodeFile } from '../../src/base/text-file.ts'

const latin1 = (text: string) => Buffer.from(text, 'latin1')
const utf16 = (text: string) => Buffer.from(text, 'utf16le')

it.each(['büro', '\ufeffbüro'])('UTF-8 is decoded with or without a byte order mark: %j', (text) => {
  expect(decodeFile(Buffer.from(text))).toBe('büro')
})

it.each([
  ['Latin-1', latin1('büro')],
  ['UTF-16, as PowerShell writes it', utf16('\ufeffoffice')],
  ['UTF-16 of the other order', utf16('\ufeffoffice').swap16()],
  ['UTF-16 without a mark', utf16('office')],
  ['UTF-16 of the other order without a mark', utf16('office').swap16()],
])('a file in %s is rejected', (_, bytes) => {
  for (const decode of [decodeFile, decodeErlangFile]) expect(() => decode(bytes)).toThrow('save it as UTF-8')
})

it('a byte order mark overrides the declaration in a file of Erlang terms', () => {
  expect(decodeErlangFile(Buffer.from('\ufeff%% coding: latin-1\nbüro'))).toBe('%% coding: latin-1\nbüro')
})

// The same as `file:consult` of OTP 25 and 29.
it.each([
  '%% coding: latin-1\nbüro',
  '%% -*- mode: erlang; coding: Latin-1; -*-\nbüro',
  'a. % a comment\n%% encoding=latin-1-unix büro',
])('a file of Erlang terms can declare Latin-1: %j', (text) => {
  expect(decodeErlangFile(latin1(text))).toBe(text)
})

it.each([
  'büro',
  '%% coding: utf-8\nbüro',
  '%% coding: cp1252\nbüro',
  '\n\n%% coding: latin-1\nbüro',
  'coding: latin-1 büro',
])('without a declaration it is UTF-8: %j', (text) => {
  expect(decodeErlangFile(Buffer.from(text))).toBe(text)
  expect(() => decodeErlangFile(latin1(text))).toThrow('it is not encoded as UTF-8')
})
