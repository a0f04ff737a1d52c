import { utf8 } from './bytes';

const QUEUE_NAME_BYTES_MAX = 240;

/** The server's rule, in `proto/terms/src/names.rs`. */
export const isQueueName = (name: string): boolean =>
  !['', '.', '..', '$exchanges'].includes(name) &&
  !/^ | $|\p{Cc}/u.test(name) &&
  utf8(name).length <= QUEUE_NAME_BYTES_MAX;
