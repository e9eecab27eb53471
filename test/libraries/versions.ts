import { OPTIONAL_PACKAGES } from '../../src/base/optional-package.ts'

// `test/frameworks` installs and builds Next.js.
const supported = Object.entries(OPTIONAL_PACKAGES).filter(([name]) => name !== 'next')
const nest = ['common', 'core', 'platform-express', 'platform-socket.io', 'websockets']

/** The oldest supported version of every optional package, and of the packages that the programs use with them. */
export const oldest: Record<string, string> = {
  ...Object.fromEntries(supported.map(([name, { oldest }]) => [name, oldest])),
  ...Object.fromEntries(nest.map((name) => [`@nestjs/${name}`, '11.0.0'])),
  '@fastify/cookie': '11',
  '@fastify/session': '11.2.2',
  '@opentelemetry/sdk-trace-base': '1.0.1',
  'cache-manager': '6.0.0',
  express: '4.18.0',
  fastify: '5',
  graphql: '15.7.2',
  'reflect-metadata': '0.1.13',
  rxjs: '7.1.0',
  'socket.io': '4.6.0',
  'socket.io-client': '4',
}

/** Whether this Node.js is too old for the newest major version of a package that does not declare `engines`. */
function needsNewerNode(name: string): boolean {
  const needed = OPTIONAL_PACKAGES[name]?.node
  return needed !== undefined && process.versions.node.localeCompare(needed, 'en', { numeric: true }) < 0
}

/** What `npm install NAME` gives a user. For `*`, npm picks the newest version whose `engines` allow this Node.js. */
export const newest: Record<string, string> = {
  ...Object.fromEntries(Object.keys(oldest).map((name) => [name, '*'])),
  ...Object.fromEntries(
    supported.flatMap(([name, { newest }]) => (needsNewerNode(name) ? [[name, `<${newest}`]] : [])),
  ),
  // graphql-subscriptions and NestJS limit the versions of these peers.
  graphql: '16',
  rxjs: '7',
}
