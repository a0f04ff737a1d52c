// Values that the API gives as JSON or else in Base64, such as results.
import { exactText, fromBase64, hexPage } from './bytes';
import { prettyJson } from './json';

/** Indented JSON, plain text or a hex dump. */
export function valueText(json?: string, base64?: string | null): string | undefined {
  if (!base64) return json && (prettyJson(json)?.reduce((all, token) => all + token.text, '') ?? json);
  const bytes = fromBase64(base64);
  return exactText(bytes) ?? hexPage(bytes, 0, bytes.length);
}

export function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
