import { commandLine, quote, type Options } from '../../lib/shell';
import { cluster } from '../../state/cluster.svelte';
import { session } from '../../state/session.svelte';
import { bodyOf, headersOf, urlOf, type Call } from '../client';

/** A change, as a request and as the command line that does the same. */
export interface Command {
  call: Call;
  /** Absent if the command line cannot express it. */
  cli?: { name: string; operands: (string | number)[]; options?: Options };
}

const DEFAULT_ADDRESS = '127.0.0.1:7400';

function endpoint(): string | undefined {
  const { members, node } = cluster.status ?? {};
  const address = members?.find((member) => member.name === node)?.client_addr;
  return address && address !== DEFAULT_ADDRESS ? `${location.protocol}//${address}` : undefined;
}

export function asCli({ call, cli }: Command): string | undefined {
  if (!cli) return undefined;
  const { namespace, partition } = call.params ?? {};
  const options = {
    namespace: namespace ?? undefined,
    partition: partition ?? undefined,
    ...cli.options,
    endpoint: endpoint(),
  };
  return commandLine(`quorate ${cli.name}`, cli.operands, options);
}

export function asCurl(call: Call): string {
  const words = ['curl'];
  if (call.method && call.method !== 'GET') words.push('-X', call.method);
  words.push(quote(new URL(urlOf(call), location.href).href));
  if (session.identity?.user) words.push('-H "Authorization: Bearer $TOKEN"');
  for (const [name, value] of Object.entries(headersOf(call))) words.push('-H', quote(`${name}: ${value}`));
  const body = bodyOf(call);
  if (body !== undefined) words.push('--data-raw', quote(body));
  return words.join(' ');
}
