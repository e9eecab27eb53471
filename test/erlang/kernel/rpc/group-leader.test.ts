/** @module-tag slow */
import { expect, it, vi } from 'vitest'
import { stderrLogger } from '../../../../src/base/logger.ts'
import { writeLogEvent } from '../../../../src/erlang/kernel/rpc/log-event.ts'
import { redactedFields } from '../../../../src/erlang/process/redaction.ts'
import { atom, charlist, type Term, tuple } from '../../../../src/erlang/term/index.ts'
import { Cluster } from '../../../support/cluster.ts'

const event = (text: string) => tuple(atom('log'), atom('error'), text, {})

it('log events of peers go to the logger, unless the program has a process for them', async () => {
  await using cluster = await Cluster.create()
  const [a, b] = [await cluster.start('a'), await cluster.start('b')]
  const log = (text: string) => a.send({ name: 'logger_proxy', node: b.name }, event(text))
  log('for the logger')
  await vi.waitFor(() => expect(cluster.lines('error', 'for the logger')).toHaveLength(1))

  expect([b.whereis('logger_proxy'), b.registered().includes('logger_proxy')]).toEqual([undefined, false])
  const received = await new Promise<Term>((resolve) => {
    b.spawn(async (self) => resolve(await self.receive()), { name: 'logger_proxy' })
    log('for the process')
  })
  expect(received).toEqual(event('for the process'))

  log('for the logger again')
  await vi.waitFor(() => expect(cluster.lines('error', 'for the logger again')).toHaveLength(1))
  expect(cluster.lines('error', 'for the process')).toEqual([])
})

it("the default logger shows a peer's log event with its level and custom metadata", () => {
  using write = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  const metadata = new Map<Term, Term>([
    [atom('line'), 5],
    [atom('request_id'), Buffer.from('r1')],
  ])
  writeLogEvent(stderrLogger, { node: 'app@host', level: atom('info'), metadata, text: 'charged' })
  expect(write.mock.calls).toEqual([['tsunagi: app@host: [info] charged request_id="r1"\n']])
})

it('a log event with malformed metadata is still logged', async () => {
  await using cluster = await Cluster.create()
  const [a, b] = [await cluster.start('a'), await cluster.start('b')]
  const malformed: Term[] = [7, { file: [1.5, -1, 2 ** 40, 'x'], mfa: tuple() }, new Map([[tuple(), [[[[[[1]]]]]]]])]
  for (const metadata of malformed) {
    a.send({ name: 'logger_proxy', node: b.name }, tuple(atom('log'), atom('error'), 'odd metadata', metadata))
  }
  await vi.waitFor(() => expect(cluster.lines('error', 'odd metadata')).toHaveLength(malformed.length))
})

it("a peer's debug events reach only an application's logger, and without color codes", async () => {
  await using cluster = await Cluster.create()
  const [a, b] = [await cluster.start('a'), await cluster.start('b', { logger: stderrLogger })]
  using write = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  a.expose('logger_formatter', { format: ({ msg }: { msg: Term[] }, _config: Term) => msg[1] })
  b.expose('logger_formatter', { format: ({ msg }: { msg: Term[] }, _config: Term) => msg[1] })
  const query = tuple(atom('log'), atom('debug'), charlist('\u001b[90mQUERY OK\u001b[0m ["secret"]'), {})

  b.send({ name: 'logger_proxy', node: a.name }, query)
  for (const message of [query, event('done')]) a.send({ name: 'logger_proxy', node: b.name }, message)
  await vi.waitUntil(() => write.mock.calls.join().includes('done'), { timeout: 20_000 })
  expect(write.mock.calls.join()).not.toContain('secret')
  await expect.poll(() => cluster.lines('debug', ': QUERY OK ["secret"]'), { timeout: 20_000 }).toHaveLength(1)
})

it("a peer's log event does not show redacted fields", async () => {
  await using cluster = await Cluster.create()
  const [a, b] = [await cluster.start('a'), await cluster.start('b')]
  redactedFields.set('Elixir.Login', new Set(['password']))
  const login = { __struct__: atom('Elixir.Login'), password: 'hunter2' }

  a.send({ name: 'logger_proxy', node: b.name }, tuple(atom('log'), atom('error'), charlist('~p'), [login], {}))
  await expect.poll(() => cluster.lines('error', 'Elixir.Login'), { timeout: 20_000 }).toHaveLength(1)
  expect(cluster.lines('error', 'hunter2')).toEqual([])
})
