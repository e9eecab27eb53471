import { describe, expect, it } from 'vitest'
import { toExitReason } from '../../../src/erlang/process/exit-reason.ts'
import { reasonText } from '../../../src/erlang/process/reason-text.ts'
import { atom, type DecodeOptions, decode, encode, parse, type Term, tuple } from '../../../src/erlang/term/index.ts'

const STACK = '[{\'Elixir.Shop\',handle_call,3,[{file,"lib/shop.ex"},{line,7}]}]'

/** The text for a reason given in Erlang syntax. */
const text = (source: string) => reasonText(parse(source))

describe('an exit reason is formatted as', () => {
  it.each([
    [
      "{#{'__struct__' => 'Elixir.RuntimeError','__exception__' => true,message => <<\"out of stock\">>},STACK}",
      'RuntimeError: out of stock',
    ],
    [
      "{#{'__struct__' => 'Elixir.KeyError','__exception__' => true,key => k,term => [],message => nil},STACK}",
      'KeyError: key k, term []',
    ],
    ["{#{'__struct__' => 'Elixir.My.Error','__exception__' => true},STACK}", 'My.Error'],
    [
      "#{'__struct__' => 'Elixir.ErlangError','__exception__' => true,original => {badmatch,1}}",
      'badmatch: no match of right hand side value 1',
    ],
  ])('the message of an Elixir exception: %s', (source, expected) => {
    expect(text(source.replace('STACK', STACK))).toBe(expected)
  })

  it.each([
    ['{{badmatch,3},STACK}', 'badmatch: no match of right hand side value 3'],
    ['{{badkey,k},STACK}', 'badkey: no key k in the map'],
    ['{{badkey,k,#{}},STACK}', 'badkey: no key k in #{}'],
    ['{{case_clause,{a,1}},STACK}', 'case_clause: no case clause matching {a,1}'],
    ['{badarith,STACK}', 'badarith: bad argument in an arithmetic expression'],
    ['{function_clause,STACK}', 'function_clause: no function clause matching Shop.handle_call/3'],
    ['{undef,[{lists,summ,[[1]],[]}]}', 'undef: undefined function lists:summ/1'],
    ['{{nocatch,ball},STACK}', 'nocatch: ball was thrown and not caught'],
    ['{{bad_return_value,ball},STACK}', 'bad_return_value: a callback returned ball'],
  ])("what an error of Erlang's means: %s", (source, expected) => {
    expect(text(source.replace('STACK', STACK))).toBe(expected)
  })

  it.each([
    ['{noproc,{gen_server,call,[shop,list]}}', 'noproc, in gen_server:call(shop, list)'],
    [
      "{{{badmatch,1},STACK},{'Elixir.GenServer',call,[shop,list,5000]}}",
      'badmatch: no match of right hand side value 1, in GenServer.call(shop, list, 5000)',
    ],
    ['{exception,{badmatch,1},STACK}', 'badmatch: no match of right hand side value 1'],
    ['{exception,boom}', 'boom'],
    ['{signal,killed}', 'signal: killed'],
    ['{erpc,noconnection}', 'erpc: noconnection'],
    ["{badrpc,{'EXIT',{undef,[{m,f,[],[]}]}}}", 'badrpc: undef: undefined function m:f/0'],
    [
      '{shutdown,{failed_to_start_child,<<"a">>,{{badmatch,1},STACK}}}',
      'shutdown: child <<"a">> failed to start: badmatch: no match of right hand side value 1',
    ],
  ])('the wrapped reason: %s', (source, expected) => {
    expect(text(source.replace('STACK', STACK))).toBe(expected)
  })

  it('the error of a JavaScript process', () => {
    expect(reasonText(toExitReason(new TypeError('no such sensor')))).toBe('TypeError: no such sensor')
  })

  it('a plain term if its kind is unknown, with any nested crashes explained', () => {
    for (const source of ['killed', '{bad,<<"x">>}', '#{a => 1}', '[1,2]', '{bad,[]}', '{undef,x}', 'badarg']) {
      expect(text(source)).toBe(source)
    }
    expect(text(`{lost,{{badmatch,1},${STACK}}}`)).toBe('{lost,badmatch: no match of right hand side value 1}')
  })

  it('the same text regardless of how maps and binaries are decoded', () => {
    const fields = { __struct__: atom('Elixir.RuntimeError'), __exception__: true, message: 'out of stock' }
    const options: DecodeOptions[] = [{ maps: 'map' }, { maps: 'object' }, { binaries: 'bytes' }]
    for (const given of options) expect(reasonText(decode(encode(fields), given))).toBe('RuntimeError: out of stock')
  })

  it('a bounded, terminal-safe string, however large and deep the reason is', () => {
    const exception = { __struct__: atom('Elixir.E'), __exception__: true, message: `\u001b[2J${'x'.repeat(10_000)}` }
    expect(reasonText(exception)).toMatch(/^E: ·\[2Jx+…$/)
    expect(reasonText(exception)).toHaveLength(500)
    let deep: Term = toExitReason(new TypeError('x'))
    for (let level = 0; level < 100_000; level++) deep = tuple(deep)
    expect(reasonText(deep).length).toBeLessThanOrEqual(500)
    expect(reasonText(tuple(...new Array<Term>(100_000).fill(deep))).length).toBeLessThanOrEqual(500)
  })
})
