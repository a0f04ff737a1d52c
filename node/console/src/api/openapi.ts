// The parts of an OpenAPI document that the reference shows.
import type { Call } from './client';

export interface Schema {
  $ref?: string;
  type?: string | string[];
  description?: string;
  enum?: string[];
  items?: Schema;
  properties?: Record<string, Schema>;
  required?: string[];
  oneOf?: Schema[];
  allOf?: Schema[];
}

type Content = Record<string, { schema?: Schema }>;

export interface Operation {
  tags?: string[];
  summary?: string;
  description?: string;
  parameters?: { name: string; in: string; description?: string; required?: boolean; schema?: Schema }[];
  requestBody?: { content: Content };
  responses: Record<string, { description?: string; content?: Content }>;
}

export interface OpenApi {
  paths: Record<string, Record<string, Operation>>;
  components: { schemas: Record<string, Schema> };
}

export type Endpoint = Operation & { method: string; path: string };

export interface FieldRow {
  name: string;
  type: string;
  required?: boolean;
  description?: string;
}

export const endpoints = (api: OpenApi): Endpoint[] =>
  Object.entries(api.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({ ...operation, path, method: method.toUpperCase() })),
  );

const nameOf = (ref: string) => ref.slice(ref.lastIndexOf('/') + 1);

/** Follows references, and takes the first alternative that is not null. */
function resolve(api: OpenApi, schema: Schema = {}): Schema {
  if (schema.$ref) return resolve(api, api.components.schemas[nameOf(schema.$ref)]);
  return schema.oneOf
    ? resolve(
        api,
        schema.oneOf.find((it) => it.type !== 'null'),
      )
    : schema;
}

export function typeName(api: OpenApi, schema: Schema = {}): string {
  const values = resolve(api, schema).enum;
  if (values) return values.join(' | ');
  if (schema.$ref) return nameOf(schema.$ref);
  if (schema.items) return `${typeName(api, schema.items)}[]`;
  const names = schema.oneOf?.map((it) => typeName(api, it)) ?? [schema.type ?? 'any'].flat();
  return names.filter((name) => name !== 'null').join(' | ') || 'null';
}

export function fields(api: OpenApi, given?: Schema): FieldRow[] {
  const schema = resolve(api, given);
  if (schema.items) return fields(api, schema.items);
  if (schema.allOf) return schema.allOf.flatMap((part) => fields(api, part));
  return Object.entries(schema.properties ?? {}).map(([name, field]) => ({
    name,
    type: typeName(api, field),
    required: schema.required?.includes(name),
    description: field.description ?? field.oneOf?.find((it) => it.description)?.description,
  }));
}

/** A value with only the required fields, and their names in capitals as placeholders. */
function example(api: OpenApi, given: Schema | undefined, name: string): unknown {
  const schema = resolve(api, given);
  if (schema.enum) return schema.enum[0];
  if (schema.items) return [example(api, schema.items, name)];
  if (schema.type === 'string') return name.toUpperCase();
  if (schema.type === 'boolean') return true;
  if (schema.type === 'integer') return 1;
  return Object.fromEntries(
    (schema.required ?? []).map((field) => [field, example(api, schema.properties?.[field], field)]),
  );
}

export function exampleCall(api: OpenApi, endpoint: Endpoint): Call {
  const path = endpoint.path.replace('/v1/', '').replace(/\{(\w+)\}/g, (_, name: string) => name.toUpperCase());
  const content = endpoint.requestBody?.content;
  const type = Object.keys(content ?? {}).find((it) => it.endsWith('json'));
  const body = type
    ? { headers: { 'Content-Type': type }, json: example(api, content?.[type]?.schema, 'value') }
    : content && { json: {} };
  return { method: endpoint.method, path, ...body };
}
