declare module "*.css";

/** URL of the document in the built client. */
declare module "*.html" {
  const url: string;
  export default url;
}

/** A `data:` URL. */
declare module "*.svg" {
  const address: string;
  export default address;
}
