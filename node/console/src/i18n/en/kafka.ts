export const kafka = {
  'kafka.cut':
    'Only the first {n#offset is/offsets are} shown, so the last group’s lag may be too low. Enter a group’s exact name to load it alone.',
  'kafka.empty':
    'No Kafka group has committed an offset in this namespace. A group appears once one of its consumers commits, as this one does:',
  'kafka.end': 'End offset',
  'kafka.exact': 'Exact group name',
  'kafka.filter': 'Filter by group',
  'kafka.lag': 'Lag',
  'kafka.lagAtLeast': 'at least {n}',
  'kafka.lead': 'Lag is the distance from a group’s committed offset to the end of the partition.',
  'kafka.offset': 'Committed offset',
  'kafka.topics': '{n#topic/topics}',
  'kafka.unavailable': 'unavailable',
};
