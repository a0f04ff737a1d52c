export interface ServerEvent {
  event: string;
  data: string;
  id?: string;
}

/** Returns a function that takes the next piece of a stream of server-sent events, and gives those now complete. */
export function eventParser(): (chunk: string) => ServerEvent[] {
  let partial = '';
  let fields: Record<string, string> = {};
  return (chunk) => {
    // Only the new piece is searched, so a large event costs linear time.
    const lines = chunk.split('\n');
    lines[0] = partial + lines[0];
    partial = lines.pop() ?? '';
    const events: ServerEvent[] = [];
    for (const line of lines) {
      if (line === '') {
        events.push({ event: fields.event ?? '', data: fields.data ?? '', id: fields.id });
        fields = {};
      } else {
        const colon = line.indexOf(':');
        fields[line.slice(0, colon)] = line.slice(colon + 1).replace(/^ /, '');
      }
    }
    return events;
  };
}
