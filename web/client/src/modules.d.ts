declare module "*.css";

/** Address of the document in the built client. */
declare module "*.html" {
  const url: string;
  export default url;
}

/** A `data:` address. */
declare module "*.svg" {
  const address: string;
  export default address;
}
