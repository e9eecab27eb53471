import { Actor } from './actor.ts'

/** An {@link Actor} that also stores values by key. */
export abstract class StorageActor extends Actor {}
