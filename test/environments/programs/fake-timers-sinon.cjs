const sinon = require('sinon')
const { runScenario } = require('./fake-timers-scenario.cjs')

// Node.js's own sockets need the real `process.nextTick`.
const clock = sinon.useFakeTimers({ toNotFake: ['nextTick'] })
runScenario(require('tsunagi').startNode, clock.tick).then(() => console.log('you said hello'))
