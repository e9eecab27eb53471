export { type NatsConnectionOptions, NatsError, type NatsErrorReason } from '../connection.ts'
export { type NatsOptions, nats } from './nats.ts'
