// The order of the search's results. Sphinx uses this object in place of its own, so it must have all of Sphinx's keys.
var Scorer = {
  objNameMatch: 11,
  objPartialMatch: 6,
  objPrio: { 0: 15, 1: 5, 2: -5 },
  objPrioDefault: 0,
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,

  // Pages about the searched subject come first, and then sections about it. A guide precedes the reference.
  score([page, title, _anchor, _description, score]) {
    const query = new URLSearchParams(location.search).get("q") ?? "";
    const stems = query.toLowerCase().split(/\s+/).filter(Boolean).map((word) => word.slice(0, 6).replace(/s$/, ""));
    const [pageTitle, heading = ""] = title.split(" > ");
    // Without spaces, "backup" also finds "back up".
    const subject = `${page.split("/").pop()} ${pageTitle}`.toLowerCase().replaceAll(" ", "");
    const isSubject = stems.every((stem) => subject.includes(stem));
    const isGuide = /^docs\/(start|build|operate|migrate)\//.test(page);
    if (isSubject) return score + (isGuide ? 200 : 100);
    if (page === "docs/reference/figures") return score / 4;
    if (stems.every((stem) => heading.toLowerCase().includes(stem))) return score + (isGuide ? 54 : 50);
    return isGuide ? score + 4 : score;
  },
};
