import { expect, it } from 'vitest'
import { classifyError, describeLoginError } from '../../../../src/engines/database/redis/failures.ts'

function reply(message: string): Error {
  return Object.assign(new Error(message), { name: 'ReplyError' })
}

it.each([
  ['READONLY replica', 'lost', 'lost'],
  ['LOADING the dataset', 'lost', 'lost'],
  ['MOVED 1 127.0.0.1:1', 'lost', 'lost'],
  ['ASK 1 127.0.0.1:1', 'busy', 'busy'],
  ['TRYAGAIN Multiple keys request', 'busy', 'busy'],
  ['OOM command not allowed', 'refused', 'refused'],
  ['NOPERM no access', 'refused', 'refused'],
  ['ERR max request size exceeded', 'refused', 'refused'],
  ['OOM command not allowed script: 0a1b, on @user_script:12.', 'interrupted', 'refused'],
  ['ERR the proxy has lost its backend', 'lost', 'refused'],
])('the reply "%s" means that a commit was %s, and a read %s', (message, commit, read) => {
  expect([classifyError(reply(message), 'commit'), classifyError(reply(message), 'other')]).toEqual([commit, read])
})

it('an error that is not a reply never proves that a request was refused', () => {
  expect(classifyError(new Error('OOM in the client'), 'commit')).toBe('lost')
})

it('a login error leaves out the arguments that the server quotes, because they include the password', () => {
  const { message } = describeLoginError(reply("ERR unknown command 'auth', with args beginning with: 'secret'"))
  expect(message).toBe("ERR unknown command 'auth'")
})
