import type { Content } from '../../api/types';

/** The API gives such a message also to a user who may not read the real one. */
export const isBlank = ({ headers, ...others }: Content): boolean =>
  Object.keys(headers).length === 0 && !Object.values(others).some(Boolean);
