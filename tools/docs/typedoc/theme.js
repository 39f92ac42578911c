// Fit TypeDoc's Markdown to the manual.
import { Converter } from "typedoc";
import { MarkdownTheme } from "typedoc-plugin-markdown";

// The package exports these types only because its signatures need them. No application names them.
const INTERNAL_TYPES = ["Part", "Rest", "Untyped"];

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
      .replaceAll(/\.\.\.__namedParameters: Rest<(.+), (\w+Options)>/g, "args?: $1, options?: $2")
      .replaceAll("***\n\n", "")
      .replaceAll(/ +$/gm, "");
  }
}

export function load(app) {
  app.renderer.defineTheme("compact", CompactTheme);
  app.converter.on(Converter.EVENT_RESOLVE_BEGIN, ({ project }) => {
    for (const name of INTERNAL_TYPES) project.removeReflection(project.getChildByName(name));
  });
}
