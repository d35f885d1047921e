// Downloads values, and remembers their revisions. A file has no revision of its own, so its upload
// is guarded by the one that this tab has downloaded, or else another tab.
// @ts-check

import { fileName } from './keyname.js';

/** @param {string} key */
const entry = (key) => `downloaded ${btoa(key)}`;

/** @type {(key: string) => number | null} */
export const downloadedRevision = (key) =>
  Number(sessionStorage.getItem(entry(key)) ?? localStorage.getItem(entry(key))) || null;

/** Notes that the user has a file with this version. @type {(key: string, revision: number) => void} */
export const rememberFile = (key, revision) => {
  for (const storage of [sessionStorage, localStorage])
    storage.setItem(entry(key), String(revision));
};

/**
 * @param {import('./api.js').Api} api
 * @param {string} key
 * @param {number} revision
 */
export async function download(api, key, revision) {
  await api.save('download', { key: btoa(key), revision }, fileName(key, 'value'));
  rememberFile(key, revision);
}
