// Run by Jest, whose fakes also replace `process.nextTick` and `queueMicrotask`.
const { runScenario } = require('./fake-timers-scenario.cjs')

afterEach(() => {
  jest.useRealTimers()
  jest.resetModules()
})

test.each([
  ['before', { now: 0 }],
  ['after', { now: 0 }],
  ['before', { legacyFakeTimers: true }],
])(
  'fake timers installed %s the import, with %o',
  async (when, config) => {
    if (when === 'after') require('tsunagi')
    jest.useFakeTimers(config)
    await runScenario(require('tsunagi').startNode, jest.advanceTimersByTime)
  },
  60_000,
)
