// Ranks guides above references and design notes in the search results.
// mdBook can only leave a page out of its index, so this weights the scores of its search library.
(() => {
  // The first match applies; other pages have weight 1.
  const weights = [
    [/^design\//, 0.25],
    [/^reference\/(commands|configuration|metrics|roles)\./, 0.35],
    [/^(reference|webmail)\//, 0.7],
  ];
  const weightOf = (url) => weights.find(([pattern]) => pattern.test(url))?.[1] ?? 1;

  const search = elasticlunr.Index.prototype.search;
  elasticlunr.Index.prototype.search = function (query, options) {
    return search
      .call(this, query, options)
      .map((hit) => ({ ...hit, score: hit.score * weightOf(window.search.doc_urls[hit.ref]) }))
      .sort((a, b) => b.score - a.score);
  };
})();
