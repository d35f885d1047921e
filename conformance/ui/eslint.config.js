// The rules that .ci/lint applies to the page of etcdctl ui and to these tests. Paths are relative to the repository.
const js = require('@eslint/js');
const globals = require('globals');

const MARKUP = ['innerHTML', 'outerHTML', 'insertAdjacentHTML', 'setHTMLUnsafe', 'createContextualFragment', 'parseFromString', 'srcdoc', 'write', 'writeln'];
const restricted = (property) => ({ property, ...(property.startsWith('write') && { object: 'document' }), message: 'Data must stay text: build elements with h().' });

module.exports = [
  js.configs.recommended,
  { rules: { 'eqeqeq': 'error', 'no-eval': 'error', 'no-implied-eval': 'error', 'no-new-func': 'error', 'prefer-const': 'error' } },
  {
    files: ['crates/ui/assets/*.js'],
    languageOptions: { sourceType: 'module', globals: globals.browser },
    rules: { 'no-restricted-properties': ['error', ...MARKUP.map(restricted)] },
  },
  // The tests also contain functions that run in the browser.
  { files: ['conformance/ui/**/*.js'], languageOptions: { sourceType: 'commonjs', globals: { ...globals.browser, ...globals.node } } },
];
