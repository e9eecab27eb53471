import { EventEmitter } from 'node:events'
import { beforeEach, describe, expect, it } from 'vitest'
import type { Logger } from '../../../src/base/logger.ts'
import { ConnectError } from '../../../src/erlang/link/errors.ts'
import type { Link } from '../../../src/erlang/link/link.ts'
import type { Connector } from '../../../src/erlang/peers/connector.ts'
import { NodeReports } from '../../../src/erlang/peers/node-reports.ts'
import { atom } from '../../../src/erlang/term/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { LogBook } from '../process/network.ts'

const peer = atom('b@h')

describe("a node's log", () => {
  let levels: string[]
  let reports: NodeReports
  beforeEach(() => {
    levels = []
    const log = (level: string) => (): void => void levels.push(level)
    const logger: Logger = { debug: log('debug'), info: log('info'), warn: log('warn'), error: log('error') }
    reports = new NodeReports('a@h', new EventEmitter(), logger, new FakeClock())
  })

  const failures = (onlyLearned: boolean, codes: readonly ConnectError['code'][]): string[] => {
    const connector = { peer, onlyLearned } as Connector
    for (const code of codes) reports.failed(connector, new ConnectError(code, peer.name, code), 0)
    return levels.splice(0)
  }

  it('warns about the first failure of each kind', () => {
    expect(failures(false, ['ERR_CONNECT_REFUSED', 'ERR_CONNECT_REFUSED', 'ERR_CONNECT_TIMEOUT'])).toEqual([
      'warn',
      'debug',
      'warn',
    ])
  })

  it('warns about a learned node only on its second failure, since it may have just left', () => {
    expect(failures(true, ['ERR_CONNECT_REFUSED', 'ERR_CONNECT_REFUSED', 'ERR_CONNECT_REFUSED'])).toEqual([
      'debug',
      'warn',
      'debug',
    ])
  })

  it('remembers the failures of wanted nodes, and of the last 1,000 other nodes', () => {
    const fail = (connector: Connector): string[] => {
      reports.failed(connector, new ConnectError('ERR_CONNECT_REFUSED', connector.peer.name, 'refused'), 0)
      return levels.splice(0)
    }
    const sought = { peer } as Connector
    expect(fail(sought)).toEqual(['warn'])
    for (let i = 0; i < 1000; i++) expect(fail({ peer: atom(`gone${i}@h`) } as Connector)).toEqual(['warn'])
    expect(fail({ peer: atom('gone0@h') } as Connector)).toEqual(['debug'])
    fail({ peer: atom('one-more@h') } as Connector)
    expect(fail({ peer: atom('gone1@h') } as Connector)).toEqual(['warn'])
    expect(fail(sought)).toEqual(['debug'])
  })

  it('warns once that an auto-named node is gone', () => {
    const connector = { peer, autoNamed: { program: 'api', startedAt: 0 }, wanted: true } as Connector
    reports.down(connector, {} as Link, 'connection_closed', new Error('read ECONNRESET'))
    expect(levels.splice(0)).toEqual(['warn'])
    expect(failures(false, ['ERR_CONNECT_NOT_REGISTERED', 'ERR_CONNECT_EPMD'])).toEqual(['debug', 'debug'])
    expect(failures(false, ['ERR_CONNECT_COOKIE'])).toEqual(['warn'])
  })

  it('does not declare a node gone that may have timed this process out', () => {
    const connector = { peer, autoNamed: { program: 'api', startedAt: 0 }, wanted: true } as Connector
    const logger = new LogBook()
    reports = new NodeReports('a@h', new EventEmitter(), logger, new FakeClock())
    reports.down(connector, { hasMissedTicks: true } as Link, 'connection_closed', undefined)
    failures(false, ['ERR_CONNECT_NOT_REGISTERED'])

    expect(logger.messages('warn')).toEqual([
      'lost the connection to b@h while this process was blocked or suspended',
      expect.stringContaining('ERR_CONNECT_NOT_REGISTERED'),
    ])
  })

  it('does not warn when a leaving node resets its connection', () => {
    const error = new Error('read ECONNRESET')
    const down = (leaving: Connector['leaving']): string[] => {
      reports.down({ leaving, peer, wanted: true } as Connector, {} as Link, 'connection_closed', error)
      return levels.splice(0)
    }
    expect(down('soon')).toEqual(['info'])
    expect(down(undefined)).toEqual(['warn'])
  })
})
