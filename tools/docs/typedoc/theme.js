// Fit TypeDoc's Markdown to the manual.
import { MarkdownTheme } from "typedoc-plugin-markdown";

class CompactTheme extends MarkdownTheme {
  getRenderContext(page) {
    const context = super.getRenderContext(page);
    const { partials } = context;
    // These sections would give each method several headings that say nothing new.
    partials.signatureReturns = () => "";
    partials.inheritance = () => "";
    partials.hierarchy = () => "";
    partials.accessor = (model, options) => partials.signature(model.getSignature, { ...options, accessor: "get" });
    // TypeDoc numbers the anchors of equal names, and counts table rows too. Sphinx and GitHub count only headings.
    context.urlTo = (model) => `#${model.name.toLowerCase()}`;
    return context;
  }

  render(page) {
    return super
      .render(page)
      .replaceAll(/<a id="[^"]*"><\/a> /g, "")
      .replaceAll("...__namedParameters: Rest<", "...[args, options]: Rest<")
      .replaceAll("***\n\n", "")
      .replaceAll(/ +$/gm, "");
  }
}

export function load(app) {
  app.renderer.defineTheme("compact", CompactTheme);
}
