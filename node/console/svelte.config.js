export default {
  compilerOptions: {
    runes: true,
    // The default hashes the file's path, which would tie the bundle to the checkout's location.
    cssHash: ({ hash, css }) => `q${hash(css)}`,
  },
};
